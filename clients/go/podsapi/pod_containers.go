package podsapi

import (
	"iter"

	corev1 "k8s.io/api/core/v1"
)

// ContainerSpec returns the container with this name in a pod's spec, or nil. It also finds init containers, which
// include sidecars, and ephemeral containers. Do not change the result.
func ContainerSpec(pod *corev1.Pod, name string) *corev1.Container {
	for _, list := range [...][]corev1.Container{pod.Spec.Containers, pod.Spec.InitContainers} {
		for i := range list {
			if list[i].Name == name {
				return &list[i]
			}
		}
	}
	for i := range pod.Spec.EphemeralContainers {
		if spec := &pod.Spec.EphemeralContainers[i].EphemeralContainerCommon; spec.Name == name {
			return (*corev1.Container)(spec)
		}
	}
	return nil
}

// ContainerStatus is like [ContainerSpec], for the status of the container. The status describes the newest run, so its
// ID and its image need not be those of the run that has written a log.
func ContainerStatus(pod *corev1.Pod, name string) *corev1.ContainerStatus {
	for status := range statuses(pod) {
		if status.Name == name {
			return status
		}
	}
	return nil
}

func statuses(pod *corev1.Pod) iter.Seq[*corev1.ContainerStatus] {
	return func(yield func(*corev1.ContainerStatus) bool) {
		s := &pod.Status
		for _, list := range [...][]corev1.ContainerStatus{s.ContainerStatuses, s.InitContainerStatuses, s.EphemeralContainerStatuses} {
			for i := range list {
				if !yield(&list[i]) {
					return
				}
			}
		}
	}
}
