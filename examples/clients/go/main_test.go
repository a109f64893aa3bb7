package main

import (
	"bufio"
	"context"
	"io"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"pods-api/clients/go/podsapi"
)

func TestPodOutlivesTheDeletionOfAnOlderOneOfItsName(t *testing.T) {
	pod := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "shop", Name: "web", UID: "old"}}
	pods, writer := podsapi.NewFakeCache(pod)
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	printed, out := io.Pipe()
	go func() { out.CloseWithError(printChanges(ctx, pods, out)) }()
	lines := bufio.NewScanner(printed)
	expect := func(want string) {
		t.Helper()
		if !lines.Scan() || lines.Text() != want {
			t.Fatalf("got %q (%v), want %q", lines.Text(), lines.Err(), want)
		}
	}
	expect("added shop/web")
	expect("initial pods: 1")

	pod.UID = "new"
	writer.Put(pod)
	expect("added shop/web")
	writer.Delete("old")
	expect("deleted shop/web")
	pod.Status.Phase = corev1.PodRunning
	writer.Put(pod)
	expect("modified shop/web")
}
