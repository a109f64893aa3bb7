package main

import (
	"context"
	"log/slog"
	"time"

	"pods-api/clients/go/podsapi"
	"shipper/attributes"
)

// An example enriches records as the example's main function does.
type example struct {
	pods   *podsapi.Cache
	images *attributes.Images
	last   []slog.Attr
}

func startExample(ctx context.Context, socket string) *example {
	// The bench can take minutes to delete its pods.
	options := podsapi.Options{Socket: socket, Fields: attributes.Fields, Namespaces: true, Node: true, KeepDeleted: time.Hour}
	containers := podsapi.StartContainerCache(ctx, options)
	images := attributes.FollowImages(ctx, containers)
	ctx, cancel := context.WithTimeout(ctx, syncTime)
	defer cancel()
	check(containers.WaitForSync(ctx))
	return &example{pods: containers.Pods(), images: images}
}

func (e *example) prepare(path string) func() {
	return func() { e.last = attributes.Append(e.last[:0], e.pods, e.images, path) }
}

func (e *example) attributes() map[string]any {
	all := map[string]any{}
	for _, attr := range e.last {
		all[attr.Key] = attr.Value.Any()
	}
	return all
}
