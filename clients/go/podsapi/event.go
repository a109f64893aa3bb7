package podsapi

import (
	"context"
	"iter"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	corev1 "k8s.io/api/core/v1"
)

// An EventType says what an [Event] means. Ignore types that you do not know.
type EventType string

const (
	// SyncStarted begins a sync. Drop the pods of an earlier one that has not ended.
	SyncStarted EventType = "SyncStarted"
	// SyncPod has a pod of the sync.
	SyncPod EventType = "SyncPod"
	// SyncDone ends the sync. Its pods replace all others.
	SyncDone EventType = "SyncDone"
	// Resumed means that the watch continues after an error, with the events that it has missed.
	Resumed EventType = "Resumed"
	// Updated has a pod that is new, or has changed.
	Updated EventType = "Updated"
	// Deleted has a pod that has left the node, or no longer matches the label selector. Rely only on its name, namespace
	// and UID.
	Deleted EventType = "Deleted"
)

// An Event is an event of a [Watch]. Key its pod by UID, for the reason given at [Handler].
type Event struct {
	Type EventType
	// Pod is nil unless the type is SyncPod, Updated or Deleted.
	Pod *corev1.Pod
	// The hash of the encoded pod.
	hash uint64
	// Set for a deleted pod of a sync, which only a cache asks for.
	deletion *deletion
}

// Watch returns a sync of the selected pods, and then every change in order. It stores no pods, and reads only as fast
// as the loop over it runs. The sequence ends with ctx. Most agents need a [Cache] instead.
//
// An error does not end the sequence: the watch connects again with a backoff, and continues with the events that it has
// missed. If the server no longer has them, or has restarted, a new sync begins. So no event is lost silently. Consider
// leaving the loop if the error is a refusal: see [IsRefusal].
func Watch(ctx context.Context, options Options, selector Selector) iter.Seq2[Event, error] {
	return func(yield func(Event, error) bool) { newWatch(options, selector).events(ctx)(yield) }
}

// IsRefusal reports whether an error of a cache or a watch lasts until somebody changes the agent or the server.
func IsRefusal(err error) bool {
	switch status.Code(err) {
	case codes.InvalidArgument, codes.PermissionDenied, codes.Unauthenticated, codes.Unimplemented:
		return true
	}
	return false
}
