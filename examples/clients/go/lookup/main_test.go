package main

import (
	"context"
	"errors"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"pods-api/clients/go/podsapi"
)

type fakeClient map[podsapi.Key]podsapi.Match

func (c fakeClient) Lookup(_ context.Context, key podsapi.Key, _ time.Duration) (podsapi.Match, error) {
	if found, ok := c[key]; ok {
		return found, nil
	}
	return podsapi.Match{}, podsapi.ErrNotFound
}

func TestProcessIsInAContainerInASandboxOrInNoPod(t *testing.T) {
	pod := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "shop", Name: "web"}}
	client := fakeClient{podsapi.PID(7): {Pod: pod, ContainerName: "main"}, podsapi.PID(8): {Pod: pod}}
	for pid, want := range map[int32]string{7: "pod shop/web, container main", 8: "pod shop/web, container none"} {
		if got, err := describe(context.Background(), client, pid); got != want {
			t.Errorf("got %q (%v), want %q", got, err, want)
		}
	}
	if _, err := describe(context.Background(), client, 1); !errors.Is(err, podsapi.ErrNotFound) {
		t.Errorf("outside of pods, got %v", err)
	}
}
