// Prints the pod and the container of a process.
package main

import (
	"cmp"
	"context"
	"fmt"
	"log"
	"os"
	"strconv"

	"pods-api/clients/go/podsapi"
)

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
	found, err := client.Lookup(context.Background(), podsapi.PID(int32(pid)), 0)
	if err != nil {
		log.Fatal(err)
	}
	// The processes of a pod's sandbox are in no container.
	container := cmp.Or(found.ContainerName, found.ContainerID, "none")
	fmt.Printf("pod %s/%s, container %s\n", found.Pod.Namespace, found.Pod.Name, container)
}
