package podsapi

import (
	"context"
	"log/slog"
	"strings"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
)

const maxMetadataBytes = 8 << 10

// Options configures a [Cache], a [Watch] or a [Client]. The zero value works on a node.
type Options struct {
	// Socket is the path of the server's socket. The default is the variable PODS_API_SOCKET, or else
	// /run/pods-api/pods-api.sock. Until a server has listened there,
	// /var/lib/kubelet/pods-api/pods-api.sock is used.
	Socket string
	// Fields is a field mask: the paths of the fields to get, such as "metadata.labels". The default is whole pods.
	// Name, namespace and UID are always included. A cache adds what the functions of this package need, which leaves
	// room for 45 paths.
	//
	// Name each field that your own code reads, because a missing one just looks empty. A cache adds the pod's labels,
	// owners, IPs and phase, and the name, image, IDs and restart count of each container.
	Fields []string
	// Logger gets a warning when a cache loses its watch. The default is [slog.Default].
	Logger *slog.Logger
	// Namespaces makes a cache keep the namespaces of its pods, and the cluster's UID. See [Cache.NamespaceOf].
	Namespaces bool
	// Node makes a cache keep the Node. See [Cache.Node].
	Node bool
	// KeepDeleted is how long a cache still finds a deleted pod. The default is two minutes, and a negative value means
	// not at all. A new cache also gets the pods that the server still has as deleted ones.
	//
	// An agent that can fall further behind, such as a log shipper with a slow backend, raises this time. No handler is
	// called for the deleted pods that a new cache gets. A released pod IP is found for at most a minute, whatever this
	// time is. Zero means the default.
	KeepDeleted time.Duration
	// MaxDeleted is the most deleted pods that a cache keeps. It evicts the oldest ones first. The default is 4,096.
	// Zero means the default.
	MaxDeleted int
}

// A Selector restricts a cache or a watch to some pods. The zero value selects all pods.
type Selector struct {
	_ struct{}
	// Namespace is the name of a namespace. The default is all namespaces.
	Namespace string
	// Labels is a label selector, such as "app=web,tier notin (db)". A pod that no longer matches counts as deleted.
	Labels string
}

// withMetadata adds a mask and a selector to the metadata of a call.
func withMetadata(ctx context.Context, mask string, selector Selector) (context.Context, error) {
	for _, m := range []struct{ name, what, value string }{
		{"x-kubernetes-fieldmask", "field mask", mask},
		{"x-pods-api-namespace", "namespace", selector.Namespace},
		{"x-pods-api-labels", "label selector", selector.Labels},
	} {
		// gRPC cannot send such a value, and would report an internal error.
		if len(m.value) > maxMetadataBytes || strings.ContainsFunc(m.value, func(c rune) bool { return c < ' ' || c > '~' }) {
			return nil, status.Errorf(codes.InvalidArgument, "invalid %s: use at most 8 KiB of printable ASCII", m.what)
		}
		// HTTP/2 allows no blank at either end of a value.
		if value := strings.TrimSpace(m.value); value != "" {
			ctx = metadata.AppendToOutgoingContext(ctx, m.name, value)
		}
	}
	return ctx, nil
}
