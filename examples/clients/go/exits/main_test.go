package main

import (
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// An exit is printed once, although the runtime adds its reason later.
func Example() {
	pod := func(state corev1.ContainerState) *corev1.Pod {
		container := corev1.ContainerStatus{Name: "server", ContainerID: "containerd://a", State: state}
		return &corev1.Pod{
			ObjectMeta: metav1.ObjectMeta{Namespace: "shop", Name: "web"},
			Status:     corev1.PodStatus{ContainerStatuses: []corev1.ContainerStatus{container}},
		}
	}
	running := pod(corev1.ContainerState{Running: &corev1.ContainerStateRunning{}})
	exited := pod(corev1.ContainerState{Terminated: &corev1.ContainerStateTerminated{ExitCode: 137}})
	confirmed := pod(corev1.ContainerState{Terminated: &corev1.ContainerStateTerminated{ExitCode: 137, Reason: "Error"}})
	printExits(running, running)
	printExits(running, exited)
	printExits(exited, confirmed)
	// Output: shop/web: server exited with code 137
}
