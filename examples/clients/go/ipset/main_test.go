package main

import (
	"io"
	"maps"
	"math/rand/v2"
	"net/netip"
	"strconv"
	"testing"
	"testing/synctest"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"pods-api/clients/go/podsapi"
)

// Pods take and release three IPs in a generated order, and the handler gets a turn at random times.
func TestTableOfASlowHandlerEndsAsTheLeases(t *testing.T) {
	for seed := range uint64(300) {
		synctest.Test(t, func(t *testing.T) {
			random := rand.New(rand.NewPCG(seed, 0))
			pods, writer := podsapi.NewFakeCache()
			table, turns := newTable(io.Discard), make(chan struct{})
			fast := table.handler()
			go pods.Handle(t.Context(), podsapi.Handler{
				OnAdd:    func(pod *corev1.Pod) { <-turns; fast.OnAdd(pod) },
				OnUpdate: func(old, pod *corev1.Pod) { <-turns; fast.OnUpdate(old, pod) },
				OnDelete: func(pod *corev1.Pod) { <-turns; fast.OnDelete(pod) },
			})

			leases := map[netip.Addr]types.UID{}
			for range 40 {
				changePod(random, writer, leases)
				synctest.Wait()
				if random.IntN(3) == 0 {
					select {
					case turns <- struct{}{}:
					default:
					}
					synctest.Wait()
				}
			}
			close(turns)
			synctest.Wait()
			if !maps.Equal(table.owners, leases) || len(table.held) != len(leases) {
				t.Fatalf("seed %d: got %v, want %v", seed, table.owners, leases)
			}
		})
	}
}

// changePod ends the lease of a pod. The pod then gets an IP that is free, finishes, or is deleted.
func changePod(random *rand.Rand, writer *podsapi.FakeWriter, leases map[netip.Addr]types.UID) {
	pod := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{UID: types.UID(strconv.Itoa(random.IntN(5)))}}
	maps.DeleteFunc(leases, func(_ netip.Addr, owner types.UID) bool { return owner == pod.UID })
	ip := netip.AddrFrom4([4]byte{10, 0, 0, byte(random.IntN(3))})
	pod.Status.PodIP = ip.String()
	switch {
	case leases[ip] == "":
		leases[ip] = pod.UID
		writer.Put(pod)
	case random.IntN(2) == 0:
		pod.Status.Phase = corev1.PodSucceeded
		writer.Put(pod)
	default:
		writer.Delete(pod.UID)
	}
}
