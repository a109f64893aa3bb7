package main

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"log"
	"os"
	"sync"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/client-go/tools/cache"
	"pods-api/clients/go/podsapi"
)

// A traced container has the times at which the two caches got it, in microseconds since 1970, and the CPU time that its
// events take.
type traced struct {
	Pod           string  `json:"pod"`
	InLibrary     int64   `json:"in_library"`
	InInformer    int64   `json:"in_informer"`
	ResolveMicros float64 `json:"resolve_micros"`
	ProcMicros    float64 `json:"proc_micros"`
	Allocations   float64 `json:"allocations"`
}

// trace follows the containers with the library and with an informer. For each line of the standard input, it prints
// those that both have got since its start, and that still run.
func trace(ctx context.Context) {
	// By container ID.
	var inLibrary, inInformer sync.Map
	containers := podsapi.StartContainerCache(ctx, podsapi.Options{Socket: *socket})
	go containers.Handle(ctx, podsapi.ContainerHandler{OnUpdate: func(c *podsapi.Container) {
		if _, ok := containers.ByID(c.ID); ok {
			inLibrary.LoadOrStore(c.ID, time.Now().UnixMicro())
		}
	}})
	pods := newInformer()
	_, err := pods.AddEventHandler(cache.ResourceEventHandlerFuncs{UpdateFunc: func(_, pod any) {
		for _, status := range pod.(*corev1.Pod).Status.ContainerStatuses {
			inInformer.LoadOrStore(status.ContainerID, time.Now().UnixMicro())
		}
	}})
	check(err)
	go pods.RunWithContext(ctx)
	start, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	check(containers.WaitForSync(start))
	cache.WaitForCacheSync(start.Done(), pods.HasSynced)

	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		all := []traced{}
		for _, c := range containers.List() {
			ours, _ := inLibrary.Load(c.ID)
			theirs, _ := inInformer.Load("containerd://" + c.ID)
			if ours != nil && theirs != nil && c.PID != 0 {
				result := measureEvents(ctx, containers, c)
				result.InLibrary, result.InInformer = ours.(int64), theirs.(int64)
				all = append(all, result)
			}
		}
		check(json.NewEncoder(os.Stdout).Encode(all))
	}
}

func measureEvents(ctx context.Context, containers *podsapi.ContainerCache, c *podsapi.Container) (result traced) {
	if len(c.CgroupIDs) == 0 {
		log.Fatal("the node needs cgroup v2")
	}
	resolve := func() {
		found, ok, err := containers.Resolve(ctx, c.CgroupIDs[0])
		if !ok {
			log.Fatalf("the container %s is not found: %v", c.ID, err)
		}
		result.Pod = found.Pod.Name
	}
	file := fmt.Sprintf("/proc/%d/cgroup", c.PID)
	result.ResolveMicros = microsOfEach(200_000, resolve)
	result.Allocations = testing.AllocsPerRun(1000, resolve)
	result.ProcMicros = microsOfEach(1000, func() {
		_, err := os.ReadFile(file)
		check(err)
	})
	return result
}

func microsOfEach(count int, run func()) float64 {
	start := cpuTime()
	for range count {
		run()
	}
	return float64((cpuTime() - start).Microseconds()) / float64(count)
}
