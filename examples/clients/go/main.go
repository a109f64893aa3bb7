// Prints each change of the node's pods, for as long as it runs.
package main

import (
	"context"
	"fmt"
	"io"
	"log"
	"os"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	"pods-api/clients/go/podsapi"
)

func main() {
	ctx := context.Background()
	log.Fatal(keepPrinting(ctx, podsapi.StartCache(ctx, podsapi.Options{}), os.Stdout))
}

// keepPrinting waits until the agent is admitted. The cache logs the denial.
func keepPrinting(ctx context.Context, pods *podsapi.Cache, out io.Writer) error {
	for ctx.Err() == nil {
		if err := printChanges(ctx, pods, out); !podsapi.IsRefusal(err) {
			return err
		}
		for pods.Stale() != nil && ctx.Err() == nil {
			time.Sleep(time.Second)
		}
	}
	return ctx.Err()
}

func printChanges(ctx context.Context, pods *podsapi.Cache, out io.Writer) error {
	// The key is the UID, because an old pod and its successor can have the same name at the same time.
	names := map[types.UID]string{}
	handler := podsapi.Handler{
		OnAdd: func(pod *corev1.Pod) {
			names[pod.UID] = pod.Namespace + "/" + pod.Name
			fmt.Fprintln(out, "added", names[pod.UID])
		},
		OnUpdate: func(_, pod *corev1.Pod) { fmt.Fprintln(out, "modified", names[pod.UID]) },
		OnDelete: func(pod *corev1.Pod) {
			fmt.Fprintln(out, "deleted", names[pod.UID])
			delete(names, pod.UID)
		},
	}
	return pods.HandleWithSync(ctx, handler, func() { fmt.Fprintln(out, "initial pods:", len(names)) })
}
