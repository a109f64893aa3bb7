package main

import (
	"errors"
	"net/netip"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"pods-api/clients/go/podsapi"
)

func TestDeletedPodNoLongerOwnsItsIP(t *testing.T) {
	ip := netip.MustParseAddr("10.0.0.7")
	pods, writer := podsapi.NewFakeCache(&corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{Namespace: "shop", Name: "web", UID: "1"},
		Status:     corev1.PodStatus{PodIP: ip.String()},
	})
	if got, err := owner(pods, ip); got != "shop/web" {
		t.Errorf("got %q and %v", got, err)
	}
	writer.Delete("1")
	if got, err := owner(pods, ip); !errors.Is(err, podsapi.ErrAddressReleased) {
		t.Errorf("after the deletion, got %q and %v", got, err)
	}
}
