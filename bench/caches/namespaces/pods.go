package main

import (
	"context"
	"encoding/json"
	"fmt"
	"log"
	"os"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"

	"pods-api/clients/go/podsapi"
)

const (
	// The pause after a pod has arrived, so that the next one finds the server at rest.
	podInterval    = 20 * time.Millisecond
	arrivalTimeout = time.Minute
)

// podTimes are the times from the start of the request that creates a pod.
type podTimes struct {
	// Until the API server has answered it.
	Created time.Duration `json:"created_nanos"`
	// Until a handler has had the pod with its namespace.
	Handled time.Duration `json:"handled_nanos"`
}

// timePods creates pods, one after the other or all at once, and prints their times. Then it deletes them.
func timePods(ctx context.Context, config *rest.Config) {
	config.QPS = -1
	pods := kubernetes.NewForConfigOrDie(config).CoreV1().Pods(*namespace)
	arrivals := map[string]chan time.Time{}
	for number := range *podCount {
		arrivals[podName(number)] = make(chan time.Time, 1)
	}
	handleArrivals(ctx, arrivals)
	// This opens the connection.
	_, err := pods.List(ctx, metav1.ListOptions{})
	check(err)

	times := make([]podTimes, *podCount)
	measure := func(number int) {
		pod := &corev1.Pod{
			ObjectMeta: metav1.ObjectMeta{Name: podName(number)},
			Spec:       corev1.PodSpec{NodeName: *node, Containers: []corev1.Container{{Name: "main", Image: "unused"}}},
		}
		start := time.Now()
		_, err := pods.Create(ctx, pod, metav1.CreateOptions{})
		check(err)
		times[number].Created = time.Since(start)
		select {
		case arrival := <-arrivals[pod.Name]:
			times[number].Handled = arrival.Sub(start)
		case <-time.After(arrivalTimeout):
			log.Fatalf("the handler has not had %s with its namespace after %s", pod.Name, arrivalTimeout)
		}
	}
	var requests sync.WaitGroup
	for number := range *podCount {
		if *isAtOnce {
			requests.Go(func() { measure(number) })
		} else {
			measure(number)
			time.Sleep(podInterval)
		}
	}
	requests.Wait()

	check(pods.DeleteCollection(ctx, *metav1.NewDeleteOptions(0), metav1.ListOptions{}))
	check(json.NewEncoder(os.Stdout).Encode(times))
}

// handleArrivals starts a cache with a handler, which sends the channel of a pod's name the time at which it first has
// that pod with its namespace. It returns when the cache is current.
func handleArrivals(ctx context.Context, arrivals map[string]chan time.Time) {
	cache := podsapi.StartCache(ctx, podsapi.Options{Socket: *socket, Namespaces: true, Fields: []string{"metadata.labels"}})
	check(cache.WaitForSync(ctx))
	check(cache.MetadataStale())

	record := func(pod *corev1.Pod) {
		if _, err := cache.NamespaceOf(pod); err != nil || pod.Namespace != *namespace {
			return
		}
		select {
		case arrivals[pod.Name] <- time.Now():
		default:
		}
	}
	handler := podsapi.Handler{OnAdd: record, OnUpdate: func(_, pod *corev1.Pod) { record(pod) }}
	go func() {
		if err := cache.Handle(ctx, handler); ctx.Err() == nil {
			log.Fatal(err)
		}
	}()
}

func podName(number int) string {
	return fmt.Sprintf("pod-%d", number)
}
