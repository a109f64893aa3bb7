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

	pods := podsapi.StartCache(ctx, podsapi.Options{Fields: attributes.Fields, Namespaces: true, Node: true})
	start, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	if err := pods.WaitForSync(start); err != nil {
		log.Fatal(err)
	}

	output := slog.NewJSONHandler(os.Stdout, &slog.HandlerOptions{ReplaceAttr: withoutLevel})
	var resource []slog.Attr
	logs := newLogFiles(*include, *exclude, func(line logLine) {
		resource = attributes.Append(resource[:0], pods, line.path)
		record := slog.NewRecord(line.time, slog.LevelInfo, line.text, 0)
		record.Add("log.file.path", line.path, "log.iostream", line.stream, "resource", slog.GroupValue(resource...))
		if err := output.Handle(ctx, record); err != nil {
			log.Fatal(err)
		}
	})
	for range time.Tick(250 * time.Millisecond) {
		if err := logs.poll(); err != nil {
			log.Print(err)
		}
	}
}

// withoutLevel removes the level that slog gives each record. That of a line is not known.
func withoutLevel(groups []string, attr slog.Attr) slog.Attr {
	if len(groups) == 0 && attr.Key == slog.LevelKey {
		return slog.Attr{}
	}
	return attr
}
