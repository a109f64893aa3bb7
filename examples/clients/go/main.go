// Prints each change of the node's pods, for as long as it runs.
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
	pods := podsapi.StartCache(ctx, podsapi.Options{})
	log.Fatal(pods.Handle(ctx, podsapi.Handler{
		OnAdd:    func(pod *corev1.Pod) { fmt.Printf("added %s/%s\n", pod.Namespace, pod.Name) },
		OnUpdate: func(_, pod *corev1.Pod) { fmt.Printf("modified %s/%s\n", pod.Namespace, pod.Name) },
		OnDelete: func(pod *corev1.Pod) { fmt.Printf("deleted %s/%s\n", pod.Namespace, pod.Name) },
	}))
}
