package podsapi

import (
	"iter"
	"net/netip"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
)

// How many containers an entry remembers after they have left the pod's status.
const maxFormerContainers = 32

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
	// Zero while the pod is on the node.
	deletedAt time.Time
}

type container struct {
	id, name string
	// The image with which it has started, if the spec now has another one.
	replacedImage string
}

// indexedFields returns the paths that this file and the store read.
func indexedFields() []string {
	paths := []string{"metadata.deletionTimestamp", "spec.hostNetwork", "status.phase", "status.podIPs"}
	for _, list := range []string{"containerStatuses", "initContainerStatuses", "ephemeralContainerStatuses"} {
		for _, field := range []string{"name", "containerID", "lastState.terminated.containerID", "state.terminated.finishedAt"} {
			paths = append(paths, "status."+list+"."+field)
		}
	}
	return paths
}

// The paths that show a lost sandbox.
const conditionFields = "status.conditions.type,status.conditions.status"

// withOptional adds paths to a mask if it has room for them.
func withOptional(mask, paths string) string {
	const maxPaths = 64
	if longer := mask + "," + paths; mask != "" && strings.Count(longer, ",") < maxPaths {
		return longer
	}
	return mask
}

// lostSandbox reports whether the pod has had a container, and has no sandbox now.
func (e *entry) lostSandbox() bool {
	return len(e.containers) > 0 && slices.ContainsFunc(e.pod.Status.Conditions, func(c corev1.PodCondition) bool {
		return c.Type == corev1.PodReadyToStartContainers && c.Status == corev1.ConditionFalse
	})
}

func (e *entry) statuses() iter.Seq[*corev1.ContainerStatus] {
	return func(yield func(*corev1.ContainerStatus) bool) {
		s := &e.pod.Status
		for _, list := range [...][]corev1.ContainerStatus{s.ContainerStatuses, s.InitContainerStatuses, s.EphemeralContainerStatuses} {
			for i := range list {
				if !yield(&list[i]) {
					return
				}
			}
		}
	}
}

// findContainers notes the containers in the status, and the newest of the former ones.
func (e *entry) findContainers(former []container) {
	add := func(id, name string) {
		if c := (container{id: withoutScheme(id), name: name}); c.id != "" && !slices.Contains(e.containers, c) {
			e.containers = append(e.containers, c)
		}
	}
	for status := range e.statuses() {
		add(status.ContainerID, status.Name)
		if last := status.LastTerminationState.Terminated; last != nil {
			add(last.ContainerID, status.Name)
		}
	}
	limit := len(e.containers) + maxFormerContainers
	for _, c := range former {
		if len(e.containers) < limit {
			add(c.id, c.name)
		}
	}
}

// addresses returns those that identify the pod. On the host's network, it shares them with the node.
func (e *entry) addresses() iter.Seq[netip.Addr] {
	return func(yield func(netip.Addr) bool) {
		if e.pod.Spec.HostNetwork {
			return
		}
		for _, text := range e.pod.Status.PodIPs {
			if ip, err := netip.ParseAddr(text.IP); err == nil && !yield(canonical(ip)) {
				return
			}
		}
	}
}

// released reports when and whether the pod has given up its addresses. The time is zero if it is unknown.
func (e *entry) released() (at time.Time, ok bool) {
	if phase := e.pod.Status.Phase; phase != corev1.PodSucceeded && phase != corev1.PodFailed {
		if !e.deleted() && e.lostSandbox() {
			// The time is unknown, so every other pod that had the address comes first.
			return time.Now().Add(time.Second - retention), true
		}
		return e.deletedAt, e.deleted()
	}
	for status := range e.statuses() {
		if end := status.State.Terminated; end != nil && end.FinishedAt.After(at) {
			at = end.FinishedAt.Time
		}
	}
	return at, true
}

func (e *entry) deleted() bool { return !e.deletedAt.IsZero() }

func (e *entry) expired() bool { return e.deleted() && time.Since(e.deletedAt) > retention }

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

func canonical(ip netip.Addr) netip.Addr { return ip.Unmap().WithZone("") }
