package main

import (
	"bufio"
	"context"
	"encoding/json"
	"os"
	"sync"
	"time"

	"k8s.io/client-go/tools/cache"
)

// recordEvents runs an informer. For each line of the standard input, it prints the events since the last one: the time in
// microseconds since 1970, whether the pod was deleted, and the pod.
func recordEvents(ctx context.Context) {
	var lock sync.Mutex
	events, pods := [][3]any{}, newInformer()
	record := func(pod any, deleted bool) {
		lock.Lock()
		defer lock.Unlock()
		events = append(events, [3]any{time.Now().UnixMicro(), deleted, pod})
	}
	handler, err := pods.AddEventHandler(cache.ResourceEventHandlerFuncs{
		AddFunc:    func(pod any) { record(pod, false) },
		UpdateFunc: func(_, pod any) { record(pod, false) },
		DeleteFunc: func(pod any) { record(pod, true) },
	})
	check(err)
	go pods.RunWithContext(ctx)
	start, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	cache.WaitForCacheSync(start.Done(), handler.HasSynced)
	check(start.Err())
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		lock.Lock()
		check(json.NewEncoder(os.Stdout).Encode(events))
		events = events[:0]
		lock.Unlock()
	}
}
