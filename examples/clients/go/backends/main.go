// Prints the pod IPs that a node-local load balancer would route to, whenever they change. The argument is a label
// selector.
package main

import (
	"context"
	"flag"
	"fmt"
	"log"
	"slices"

	corev1 "k8s.io/api/core/v1"
	"pods-api/clients/go/podsapi"
)

func main() {
	flag.Parse()
	ctx := context.Background()
	pods := podsapi.StartFilteredCache(ctx, podsapi.Options{}, podsapi.Selector{Labels: flag.Arg(0)})
	var routed []string
	update := func(*corev1.Pod) {
		if ips := backends(pods); !slices.Equal(ips, routed) {
			routed = ips
			fmt.Println("backends:", ips)
		}
	}
	log.Fatal(pods.Handle(ctx, podsapi.Handler{
		OnAdd:    update,
		OnUpdate: func(_, pod *corev1.Pod) { update(pod) },
		OnDelete: update,
	}))
}

func backends(pods *podsapi.Cache) (ips []string) {
	for _, pod := range pods.List() {
		ready := slices.ContainsFunc(pod.Status.Conditions, func(c corev1.PodCondition) bool {
			return c.Type == corev1.PodReady && c.Status == corev1.ConditionTrue
		})
		if ready && pod.DeletionTimestamp == nil && pod.Status.PodIP != "" {
			ips = append(ips, pod.Status.PodIP)
		}
	}
	return ips
}
