package podsapi

import (
	"errors"
	"os"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/types"
)

// The time between two syncs at the kubelet doubles from the first to the longest.
const firstResync, longestResync = time.Second, 30 * time.Second

// ErrOnlyStaticPods means that the kubelet has restarted, and lists only static pods. The other pods probably still run,
// so keep them. A kubelet of 1.36 does this until it has reached the API server.
var ErrOnlyStaticPods = errors.New("the kubelet lists only static pods; it may not have reached the API server since its restart")

// A kubeletCall makes up for what one call of the kubelet's WatchPods lacks.
//
// Only a sync shows which pods exist. The kubelet sends DELETED for a finished pod that it keeps, nothing when that pod
// leaves, and MODIFIED for a pod that was deleted by force. So such events only bring the next sync forward. The kubelet
// also ignores selectors.
type kubeletCall struct {
	namespace string
	labels    labels.Selector
	// The UIDs that this call has added, and whether each pod is selected.
	known map[types.UID]bool
	// A kubelet creates its socket when it starts.
	socketCreated    time.Time
	mayHaveRestarted bool
	resync           time.Duration
	// Ends the call when the next sync is due. It is nil during the sync.
	timer *time.Timer
}

// newKubeletCall gets the call before as last, if that has lasted until this sync was due.
func newKubeletCall(selector Selector, socket string, last *kubeletCall) (k *kubeletCall, err error) {
	k = &kubeletCall{namespace: selector.Namespace, known: map[types.UID]bool{}, mayHaveRestarted: true, resync: firstResync}
	if k.labels, err = labels.Parse(selector.Labels); err != nil {
		return nil, status.Errorf(codes.InvalidArgument, "invalid label selector: %v", err)
	}
	if file, err := os.Stat(socket); err == nil {
		k.socketCreated = file.ModTime()
	}
	if last != nil && last.socketCreated.Equal(k.socketCreated) {
		k.mayHaveRestarted, k.resync = false, min(2*last.resync, longestResync)
	}
	return k, nil
}

// translate returns the kind of the message that pods-api would send instead, if any.
func (k *kubeletCall) translate(kind int, pod *corev1.Pod) (int, bool) {
	wasSelected, known := k.known[pod.UID]
	if kind == eventDeleted || (kind == eventModified && !known) {
		if k.resync > firstResync && k.timer != nil && k.timer.Stop() {
			k.timer.Reset(firstResync)
		}
		k.resync = firstResync
		return 0, false
	}
	selected := (k.namespace == "" || k.namespace == pod.Namespace) && k.labels.Matches(labels.Set(pod.Labels))
	k.known[pod.UID] = selected
	if !selected {
		return eventDeleted, wasSelected
	}
	return kind, true
}

func isStatic(pod *corev1.Pod) bool {
	source, ok := pod.Annotations["kubernetes.io/config.source"]
	return ok && source != "api"
}
