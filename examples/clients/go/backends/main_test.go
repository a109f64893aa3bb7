package main

import (
	"slices"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"pods-api/clients/go/podsapi"
)

func TestUnreadyAndTerminatingPodsAreNoBackends(t *testing.T) {
	pod := func(ip string, ready corev1.ConditionStatus, deletion *metav1.Time) *corev1.Pod {
		return &corev1.Pod{
			ObjectMeta: metav1.ObjectMeta{Name: ip, DeletionTimestamp: deletion},
			Status:     corev1.PodStatus{PodIP: ip, Conditions: []corev1.PodCondition{{Type: corev1.PodReady, Status: ready}}},
		}
	}
	pods, _ := podsapi.NewFakeCache(pod("10.0.0.1", "True", nil), pod("10.0.0.2", "False", nil), pod("10.0.0.3", "True", &metav1.Time{}))
	if got := backends(pods); !slices.Equal(got, []string{"10.0.0.1"}) {
		t.Errorf("got %v", got)
	}
}
