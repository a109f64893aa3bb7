// Keeps a table of the pod IPs and their pods, as an agent for network policy does, and prints each change of it.
package main

import (
	"context"
	"fmt"
	"io"
	"log"
	"net/netip"
	"os"
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	"pods-api/clients/go/podsapi"
)

type table struct {
	owners map[netip.Addr]types.UID
	// The IPs of each pod in its last state.
	held map[types.UID][]netip.Addr
	out  io.Writer
}

func main() {
	ctx := context.Background()
	log.Fatal(podsapi.StartCache(ctx, podsapi.Options{}).Handle(ctx, newTable(os.Stdout).handler()))
}

func newTable(out io.Writer) *table {
	return &table{owners: map[netip.Addr]types.UID{}, held: map[types.UID][]netip.Addr{}, out: out}
}

func (t *table) handler() podsapi.Handler {
	return podsapi.Handler{
		OnAdd:    func(pod *corev1.Pod) { t.set(pod.UID, podsapi.HeldIPs(pod)) },
		OnUpdate: func(_, pod *corev1.Pod) { t.set(pod.UID, podsapi.HeldIPs(pod)) },
		OnDelete: func(pod *corev1.Pod) { t.set(pod.UID, nil) },
	}
}

func (t *table) set(pod types.UID, ips []netip.Addr) {
	for _, ip := range t.held[pod] {
		// The next pod can have taken the IP already.
		if !slices.Contains(ips, ip) && t.owners[ip] == pod {
			delete(t.owners, ip)
			fmt.Fprintln(t.out, ip, "is free")
		}
	}
	for _, ip := range ips {
		if !slices.Contains(t.held[pod], ip) {
			t.owners[ip] = pod
			fmt.Fprintln(t.out, ip, "belongs to", pod)
		}
	}
	t.held[pod] = ips
	if len(ips) == 0 {
		delete(t.held, pod)
	}
}
