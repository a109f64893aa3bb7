// Prints the pod and the container of a process.
package main

import (
	"cmp"
	"context"
	"fmt"
	"log"
	"os"
	"strconv"
	"time"

	"pods-api/clients/go/podsapi"
)

// A finder is a podsapi.Client, or a fake in a test.
type finder interface {
	Lookup(ctx context.Context, key podsapi.Key, wait time.Duration) (podsapi.Match, error)
}

func main() {
	if len(os.Args) != 2 {
		log.Fatalf("usage: %s PID", os.Args[0])
	}
	pid, err := strconv.ParseInt(os.Args[1], 10, 32)
	if err != nil {
		log.Fatal(err)
	}
	client, err := podsapi.NewClient(podsapi.Options{})
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()
	text, err := describe(ctx, client, int32(pid))
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(text)
}

func describe(ctx context.Context, client finder, pid int32) (string, error) {
	found, err := client.Lookup(ctx, podsapi.PID(pid), 0)
	if err != nil {
		return "", err
	}
	// The processes of a pod's sandbox are in no container.
	container := cmp.Or(found.ContainerName, found.ContainerID, "none")
	return fmt.Sprintf("pod %s/%s, container %s", found.Pod.Namespace, found.Pod.Name, container), nil
}
