package main

import (
	"bufio"
	"context"
	"io"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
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
	go func() { out.CloseWithError(keepPrinting(ctx, pods, out)) }()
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

func TestDeniedAgentGoesOnOnceItIsAdmitted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		pods, writer := podsapi.NewFakeCache()
		writer.SetStale(status.Error(codes.PermissionDenied, "no rule"))
		var out strings.Builder
		ctx, cancel := context.WithCancel(t.Context())
		ended := make(chan error)
		go func() { ended <- keepPrinting(ctx, pods, &out) }()
		time.Sleep(time.Minute)

		writer.Put(&corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "shop", Name: "web"}})
		writer.SetStale(nil)
		time.Sleep(time.Minute)
		cancel()
		if err := <-ended; err != context.Canceled || strings.Count(out.String(), "added shop/web") != 1 {
			t.Errorf("got %q and %v", out.String(), err)
		}
	})
}
