package attributes

import (
	"context"
	"slices"
	"strings"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	"pods-api/clients/go/podsapi"
)

// A cache remembers as many former runs of a pod.
const maxRuns = 32

// Images finds the image of one run of a container. The pod's spec is not enough, because "kubectl set image" changes it
// while the old run goes on, and while its log is still read.
//
// containerd 2 and some builds of 1.7 report the image of each run, and Images uses that until a minute after the run's
// end. Without such a report, it uses the image in the spec. It leaves the image out if it has seen that image change
// since the run began, or if the run has been replaced after an edit of the spec that it has not seen.
//
// It can miss a change, and then gives old lines the new image. That happens in these cases:
//
//   - The image was changed before the shipper started, and the old run is still running.
//   - The image was changed before the shipper started, and Kubernetes is older than 1.33, so the pod does not show
//     that it was edited.
//   - The image was changed while the kubelet was still pulling the old one.
type Images struct {
	containers *podsapi.ContainerCache
	// Guards the histories. The handler writes them.
	mutex     sync.RWMutex
	histories map[types.UID]history
}

// A history has what the handler has seen of a pod.
type history struct {
	last *corev1.Pod
	// Has a key for each container whose image has changed, with the IDs of the runs that have begun since.
	runsSinceChange map[string][]string
}

// FollowImages notes the changes of images until ctx ends.
func FollowImages(ctx context.Context, containers *podsapi.ContainerCache) *Images {
	images := &Images{containers: containers, histories: map[types.UID]history{}}
	handler := podsapi.Handler{
		OnAdd:    images.note,
		OnUpdate: func(_, pod *corev1.Pod) { images.note(pod) },
		// A slow handler gets the last change only with the deletion.
		OnDelete: images.note,
	}
	go func() {
		for ctx.Err() == nil {
			// Handle returns if the shipper is denied. The cache logs that, and keeps trying.
			_ = containers.Pods().Handle(ctx, handler)
			time.Sleep(time.Second)
		}
	}()
	go func() {
		for ctx.Err() == nil {
			time.Sleep(time.Minute)
			images.forgetEvictedPods()
		}
	}()
	return images
}

// of returns the image of the run that has written a log, or "" if it is not known.
func (i *Images) of(found podsapi.Match) string {
	if run, ok := i.containers.ByID(found.ContainerID); ok && run.Container.Image != "" {
		return run.Container.Image
	}
	if i.canDifferFromSpec(found) {
		return ""
	}
	return imageInSpec(found.Pod, found.ContainerName)
}

func (i *Images) canDifferFromSpec(found podsapi.Match) bool {
	i.mutex.RLock()
	defer i.mutex.RUnlock()
	name, seen := found.ContainerName, i.histories[found.Pod.UID]
	// The cache can be ahead of the handler.
	if seen.last != nil && seen.last != found.Pod && imageInSpec(seen.last, name) != imageInSpec(found.Pod, name) {
		return true
	}
	if runs, hasChanged := seen.runsSinceChange[name]; hasChanged {
		return !slices.Contains(runs, found.ContainerID)
	}
	// The image can have changed before the shipper started. The kubelet then replaces the run.
	return wasEdited(found.Pod) && isReplaced(found)
}

func (i *Images) note(pod *corev1.Pod) {
	i.mutex.Lock()
	defer i.mutex.Unlock()
	seen := i.histories[pod.UID]
	if seen.last != nil {
		for _, containers := range [...][]corev1.Container{pod.Spec.InitContainers, pod.Spec.Containers} {
			for index := range containers {
				seen.noteContainer(pod, containers[index].Name)
			}
		}
	}
	seen.last = pod
	i.histories[pod.UID] = seen
}

func (h *history) noteContainer(pod *corev1.Pod, name string) {
	if imageInSpec(pod, name) != imageInSpec(h.last, name) {
		if h.runsSinceChange == nil {
			h.runsSinceChange = map[string][]string{}
		}
		h.runsSinceChange[name] = nil
		return
	}
	runs, hasChanged := h.runsSinceChange[name]
	if id := newestRun(pod, name); hasChanged && id != "" && id != newestRun(h.last, name) {
		h.runsSinceChange[name] = append(runs[max(len(runs)-maxRuns, 0):], id)
	}
}

// forgetEvictedPods keeps the history of a deleted pod as long as the cache finds that pod.
func (i *Images) forgetEvictedPods() {
	i.mutex.Lock()
	defer i.mutex.Unlock()
	for uid := range i.histories {
		if _, ok := i.containers.Pods().ByUID(uid); !ok {
			delete(i.histories, uid)
		}
	}
}

// wasEdited reports whether the spec has changed since the pod's creation. Kubernetes counts that from 1.33 on, and
// counts the deletion, too.
func wasEdited(pod *corev1.Pod) bool {
	if pod.DeletionTimestamp != nil {
		return pod.Generation > 2
	}
	return pod.Generation > 1
}

// isReplaced reports whether another run has followed the one of a log, or waits for its start.
func isReplaced(found podsapi.Match) bool {
	status := podsapi.ContainerStatus(found.Pod, found.ContainerName)
	if status == nil {
		return false
	}
	last := status.LastTerminationState.Terminated
	return withoutScheme(status.ContainerID) != found.ContainerID || (last != nil && last.ContainerID == status.ContainerID)
}

func imageInSpec(pod *corev1.Pod, name string) string {
	if spec := podsapi.ContainerSpec(pod, name); spec != nil {
		return spec.Image
	}
	return ""
}

func newestRun(pod *corev1.Pod, name string) (id string) {
	if status := podsapi.ContainerStatus(pod, name); status != nil {
		return withoutScheme(status.ContainerID)
	}
	return ""
}

// withoutScheme removes a prefix such as "containerd://".
func withoutScheme(id string) string { return id[strings.LastIndexByte(id, '/')+1:] }
