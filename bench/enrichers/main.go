// Runs one of two enrichers of logs: OpenTelemetry's k8sattributes processor, or the example in examples/shipper. The
// input has the path of a log in each line.
//
// By default, it prints the attributes of each path as JSON, as soon as it has read it. With --measure, it prints what
// the enricher has cost this process.
package main

import (
	"bufio"
	"context"
	"encoding/json"
	"flag"
	"os"
	"time"
)

const (
	syncTime = 2 * time.Minute
	// The measurement repeats the paths until it has this many records.
	records = 50_000
)

var (
	node      = flag.String("node", "", "run the processor for this node, at the API server of KUBECONFIG")
	socket    = flag.String("socket", "", "run the example, at this socket of pods-api")
	isMeasure = flag.Bool("measure", false, "print the costs")
	isCreate  = flag.Bool("create", false, "run no enricher, but create the objects in the input at the API server of KUBECONFIG")
	isDelete  = flag.Bool("delete", false, "like --create, but delete the objects at once")
)

// An enricher has synced.
type enricher interface {
	// prepare does what a collector does once for each file. It returns a function that enriches one record of it.
	prepare(path string) (enrich func())
	// attributes returns those of the last record.
	attributes() map[string]any
}

type cost struct {
	SyncMicros   int64   `json:"sync_micros"`
	HeapBytes    uint64  `json:"heap_bytes"`
	RecordMicros float64 `json:"record_micros"`
	// The number of attributes of all paths.
	Attributes int `json:"attributes"`
	// The number of paths for which the example lacks the pod or another object.
	Incomplete int `json:"incomplete"`
}

func main() {
	flag.Parse()
	ctx, input, output := context.Background(), bufio.NewScanner(os.Stdin), json.NewEncoder(os.Stdout)
	switch {
	case *isCreate:
		forEachObject(ctx, os.Stdin, create)
	case *isDelete:
		forEachObject(ctx, os.Stdin, deleteAtOnce)
	case *isMeasure:
		var paths []string
		for input.Scan() {
			paths = append(paths, input.Text())
		}
		check(output.Encode(measure(ctx, paths)))
	default:
		for e := start(ctx); input.Scan(); {
			e.prepare(input.Text())()
			check(output.Encode(e.attributes()))
		}
	}
}

func start(ctx context.Context) enricher {
	if *socket != "" {
		return startExample(ctx, *socket)
	}
	return startProcessor(ctx, *node)
}

// measure returns the CPU time of all threads, and the heap that stays in use after the sync.
func measure(ctx context.Context, paths []string) (result cost) {
	heap, before := liveHeap(), cpuTime()
	e := start(ctx)
	result.SyncMicros = (cpuTime() - before).Microseconds()
	result.HeapBytes = liveHeap() - heap

	var files []func()
	for _, path := range paths {
		enrich := e.prepare(path)
		enrich()
		attributes := e.attributes()
		result.Attributes += len(attributes)
		if attributes["shipper.error"] != nil {
			result.Incomplete++
		}
		files = append(files, enrich)
	}
	before = cpuTime()
	for i := range records {
		files[i%len(files)]()
	}
	result.RecordMicros = float64((cpuTime() - before).Microseconds()) / records
	return result
}
