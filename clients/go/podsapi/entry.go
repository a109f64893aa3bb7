package podsapi

import (
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	corev1 "k8s.io/api/core/v1"
)

// How many containers an entry remembers after they have left the pod's status.
const maxFormerContainers = 32

// The number in the last resource version. All caches write it, so that no two states have the same version.
var lastVersion atomic.Uint64

// nextVersion returns a resource version that is no number. An API server rejects it, whereas it would take a pod without a
// version for an unconditional update.
func nextVersion() string { return "pods-api-" + strconv.FormatUint(lastVersion.Add(1), 10) }

// A Match is a pod that was found.
type Match struct {
	// Pod is the pod. All readers of a cache share it, so do not change it.
	Pod *corev1.Pod
	// The container, if the key identifies one. The ID has no scheme such as "containerd://". In the answer of
	// [Client.Lookup], a very new container can lack its name.
	ContainerID, ContainerName string
	// Deleted means that the pod has left the node, and Pod is its last state.
	Deleted bool
	// AddressReleased means that the key is an address that the pod no longer has, because it has finished, lost its
	// sandbox, or left.
	AddressReleased bool
}

// An entry is one state of a pod in the store.
type entry struct {
	pod *corev1.Pod
	// The hash of the encoded pod. It shows whether the pod has changed.
	hash       uint64
	containers []container
	// It is nil while the pod is on the node.
	deletion *deletion
}

type deletion struct {
	at time.Time
	// How long the pod is still found.
	keep time.Duration
}

type container struct {
	id, name string
	// How often the container had restarted before it got this ID, or unknownRun.
	run int32
}

const unknownRun = -1

// findContainers notes the containers in the status, and the newest of the former ones.
func (e *entry) findContainers(former []container) {
	add := func(id, name string, run int32) {
		id = withoutScheme(id)
		if id == "" || indexOfID(e.containers, id) >= 0 {
			return
		}
		// The kubelet also raises the count when it loses a container, so the first one that was seen with an ID stays.
		if i := indexOfID(former, id); i >= 0 && former[i].run != unknownRun {
			run = former[i].run
		}
		e.containers = append(e.containers, container{id, name, run})
	}
	for status := range statuses(e.pod) {
		add(status.ContainerID, status.Name, status.RestartCount)
		if last := status.LastTerminationState.Terminated; last != nil && status.ContainerID != "" {
			add(last.ContainerID, status.Name, status.RestartCount-1)
		} else if last != nil {
			add(last.ContainerID, status.Name, unknownRun)
		}
	}
	limit := len(e.containers) + maxFormerContainers
	for _, c := range former {
		if len(e.containers) < limit {
			add(c.id, c.name, c.run)
		}
	}
}

func indexOfID(containers []container, id string) int {
	return slices.IndexFunc(containers, func(c container) bool { return c.id == id })
}

// released reports when and whether the pod has given up its addresses. The time is zero if it is unknown.
func (e *entry) released() (at time.Time, ok bool) {
	if !isFinished(e.pod) {
		if e.deleted() {
			return e.deletion.at, true
		}
		if lacksSandbox(e.pod) {
			// The time is unknown, so every other pod that had the address comes first.
			return time.Now().Add(time.Second - retention), true
		}
		return time.Time{}, false
	}
	for status := range statuses(e.pod) {
		if end := status.State.Terminated; end != nil && end.FinishedAt.After(at) {
			at = end.FinishedAt.Time
		}
	}
	return at, true
}

func (e *entry) deleted() bool { return e.deletion != nil }

func (e *entry) expired() bool { return e.deleted() && time.Since(e.deletion.at) > e.deletion.keep }

// rank orders pods with the same key: deleted ones, then those that terminate, then all others.
func (e *entry) rank() int {
	switch {
	case e.deleted():
		return 0
	case e.pod.DeletionTimestamp != nil:
		return 1
	default:
		return 2
	}
}

// match accepts a nil entry.
func (e *entry) match() (Match, bool) {
	if e == nil || e.expired() {
		return Match{}, false
	}
	return Match{Pod: e.pod, Deleted: e.deleted()}, true
}

func withoutScheme(id string) string {
	if _, rest, ok := strings.Cut(id, "://"); ok {
		return rest
	}
	return id
}
