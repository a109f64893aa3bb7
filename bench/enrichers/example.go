package main

import (
	"context"
	"log/slog"

	"pods-api/clients/go/podsapi"
	"shipper/attributes"
)

// An example enriches records as the example's main function does.
type example struct {
	pods *podsapi.Cache
	last []slog.Attr
}

func startExample(ctx context.Context, socket string) *example {
	pods := podsapi.StartCache(ctx, podsapi.Options{Socket: socket, Fields: attributes.Fields, Namespaces: true, Node: true})
	ctx, cancel := context.WithTimeout(ctx, syncTime)
	defer cancel()
	check(pods.WaitForSync(ctx))
	return &example{pods: pods}
}

func (e *example) prepare(path string) func() {
	return func() { e.last = attributes.Append(e.last[:0], e.pods, path) }
}

func (e *example) attributes() map[string]any {
	all := map[string]any{}
	for _, attr := range e.last {
		all[attr.Key] = attr.Value.Any()
	}
	return all
}
