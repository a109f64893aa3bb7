// Prints each container that exits. This is the agent of the tutorial.
package main

import (
	"context"
	"fmt"
	"log"

	corev1 "k8s.io/api/core/v1"
	"pods-api/clients/go/podsapi"
)

func main() {
	ctx := context.Background()
	pods := podsapi.StartCache(ctx, podsapi.Options{Fields: []string{"status.containerStatuses"}})
	onSync := func() { fmt.Println("watching", len(pods.List()), "pods") }
	log.Fatal(pods.HandleWithSync(ctx, podsapi.Handler{OnUpdate: printExits}, onSync))
}

func printExits(old, pod *corev1.Pod) {
	hadExited := map[string]bool{}
	for _, container := range old.Status.ContainerStatuses {
		hadExited[container.ContainerID] = container.State.Terminated != nil
	}
	for _, container := range pod.Status.ContainerStatuses {
		exit := container.State.Terminated
		if exit != nil && !hadExited[container.ContainerID] {
			fmt.Printf("%s/%s: %s exited with code %d\n", pod.Namespace, pod.Name, container.Name, exit.ExitCode)
		}
	}
}
