// Command shipper prints the lines of the node's logs as JSON, with the attributes that OpenTelemetry's k8sattributes
// processor would add. It needs no Kubernetes client.
//
// It is an example to read. It keeps no positions in files, so after a restart it prints all lines again.
package main

import (
	"context"
	"flag"
	"log"
	"log/slog"
	"os"
	"time"

	"pods-api/clients/go/podsapi"
	"shipper/attributes"
)

func main() {
	include := flag.String("include", "/var/log/pods/*/*/*.log", "the pattern of the logs")
	exclude := flag.String("exclude", "", "the pattern of the shipper's own logs")
	flag.Parse()
	ctx := context.Background()

	containers := podsapi.StartContainerCache(ctx, podsapi.Options{Fields: attributes.Fields, Namespaces: true, Node: true})
	pods, images := containers.Pods(), attributes.FollowImages(ctx, containers)
	// After a denial, the cache logs how to admit the shipper, and keeps trying.
	for err := waitForSync(ctx, pods); err != nil; err = waitForSync(ctx, pods) {
		if !podsapi.IsRefusal(err) {
			log.Fatal(err)
		}
		time.Sleep(time.Second)
	}
	if err := waitForSync(ctx, containers); err != nil {
		log.Print("images come from the specs of the pods until the cache of containers has synced: ", err)
	}

	output := slog.NewJSONHandler(os.Stdout, &slog.HandlerOptions{ReplaceAttr: withoutLevel})
	var resource []slog.Attr
	logs := newLogFiles(*include, *exclude, func(line logLine) {
		resource = attributes.Append(resource[:0], pods, images, line.path)
		record := slog.NewRecord(line.time, slog.LevelInfo, line.text, 0)
		record.Add("log.file.path", line.path, "log.iostream", line.stream, "resource", slog.GroupValue(resource...))
		if err := output.Handle(ctx, record); err != nil {
			log.Fatal(err)
		}
	})
	for range time.Tick(250 * time.Millisecond) {
		for _, problem := range logs.poll() {
			log.Print(problem)
		}
	}
}

func waitForSync(ctx context.Context, cache interface{ WaitForSync(context.Context) error }) error {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	return cache.WaitForSync(ctx)
}

// withoutLevel removes the level that slog gives each record. That of a line is not known.
func withoutLevel(groups []string, attr slog.Attr) slog.Attr {
	if len(groups) == 0 && attr.Key == slog.LevelKey {
		return slog.Attr{}
	}
	return attr
}
