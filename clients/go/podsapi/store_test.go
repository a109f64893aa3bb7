//go:build go1.26

package podsapi

import (
	"context"
	"errors"
	"fmt"
	"hash/maphash"
	"log/slog"
	"net/netip"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
)

var address = netip.MustParseAddr("10.0.0.7")

// pod returns a pod that has the same name and address as all others.
func pod(uid string, changes ...func(*corev1.Pod)) *corev1.Pod {
	p := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "shop", Name: "web", UID: types.UID(uid)}}
	p.Status.PodIPs = []corev1.PodIP{{IP: address.String()}}
	runs("c-" + uid)(p)
	for _, change := range changes {
		change(p)
	}
	return p
}

func runs(id string) func(*corev1.Pod) {
	return func(p *corev1.Pod) {
		p.Status.ContainerStatuses = []corev1.ContainerStatus{{Name: "main", ContainerID: "containerd://" + id}}
	}
}

func finished(ago time.Duration) func(*corev1.Pod) {
	return func(p *corev1.Pod) {
		p.Status.Phase = corev1.PodFailed
		end := metav1.NewTime(time.Now().Add(-ago))
		p.Status.ContainerStatuses[0].State.Terminated = &corev1.ContainerStateTerminated{FinishedAt: end}
	}
}

func terminating(p *corev1.Pod) { p.DeletionTimestamp = new(metav1.Now()) }

func onHost(p *corev1.Pod) { p.Spec.HostNetwork = true }

// set replaces the pods of a cache, as a sync does.
func set(c *Cache, pods ...*corev1.Pod) *Cache {
	var entries []*entry
	for _, p := range pods {
		entries = append(entries, &entry{pod: p, hash: maphash.Bytes(hashSeed, must(p.Marshal()))})
	}
	c.update(func(s *store) { s.replace(entries) })
	return c
}

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func show(m Match, ok bool) string {
	if !ok {
		return "none"
	}
	text := string(m.Pod.UID)
	if m.ContainerName != "" {
		text += " " + m.ContainerName
	}
	if m.Deleted {
		text += " deleted"
	}
	if m.AddressReleased {
		text += " released"
	}
	return text
}

func equal[T comparable](t *testing.T, got, want T) {
	t.Helper()
	if got != want {
		t.Fatalf("got %v, want %v", got, want)
	}
}

func TestAddressLeadsToItsOwnerOrElseTheLastOne(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, test := range []struct {
			a, b *corev1.Pod
			want string
		}{
			{pod("a"), pod("b", finished(0)), "a"},
			{pod("a"), pod("b", terminating), "a"},
			{pod("a", terminating), pod("b", finished(0)), "a"},
			{pod("a", finished(0)), pod("b", finished(time.Second)), "a released"},
			{pod("a", onHost), pod("b", finished(2*time.Minute)), "none"},
			{pod("a"), pod("b"), "none"},
		} {
			equal(t, show(set(newCache(Options{}), test.a, test.b).ByIP(address)), test.want)
			equal(t, show(set(newCache(Options{}), test.b, test.a).ByIP(netip.AddrFrom16(address.As16()))), test.want)
		}
	})
}

func TestOwnerOfAnAddressNeedsTheConditions(t *testing.T) {
	c := newCache(Options{})
	c.sync([]*entry{{pod: pod("a")}}, hiddenBy("uid=0,fields=metadata+spec+status.podIPs+status.phase"), slog.New(slog.DiscardHandler))
	equal(t, show(c.ByIP(address)), "a")
	_, err := c.OwnerOfIP(address)
	equal(t, errors.Is(err, ErrHiddenFields) && strings.Contains(err.Error(), "add status.conditions.type+status.conditions.status to"), true)
}

func TestPodThatShowsAnAddressTwiceIsItsOnlyOwner(t *testing.T) {
	twice := func(p *corev1.Pod) { p.Status.PodIPs = append(p.Status.PodIPs, p.Status.PodIPs[0]) }
	c := set(newCache(Options{}), pod("a", twice))
	equal(t, show(c.ByIP(address)), "a")
	equal(t, show(set(c, pod("b", twice)).ByIP(address)), "b")
}

func TestDeletedPodIsFoundForTwoMinutesAndItsAddressForOne(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := set(set(newCache(Options{}), pod("a")))
		reads := func() [4]string {
			return [...]string{show(c.ByUID("a")), show(c.ByName("shop", "web")), show(c.ByContainerID("c-a")), show(c.ByIP(address))}
		}
		time.Sleep(time.Minute)
		equal(t, reads(), [...]string{"a deleted", "a deleted", "a main deleted", "a deleted released"})
		equal(t, len(c.List()), 0)
		time.Sleep(time.Minute)
		equal(t, reads(), [...]string{"a deleted", "a deleted", "a main deleted", "none"})
		time.Sleep(time.Second)
		equal(t, reads(), [...]string{"none", "none", "none", "none"})

		// The UID of a static pod can come back. The end of its first life must not evict it.
		set(set(set(c, pod("a"))), pod("a"))
		time.Sleep(3 * time.Minute)
		set(c, pod("a"), pod("b", terminating))
		equal(t, reads(), [...]string{"a", "a", "a main", "a"})
	})
}

func TestOptionsSayHowLongAndHowManyDeletedPodsAreFound(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := set(newCache(Options{KeepDeleted: time.Hour, MaxDeleted: 2}), pod("a"), pod("b"), pod("c"))
		reads := func() string {
			return show(c.ByUID("a")) + ", " + show(c.ByContainerID("c-b")) + ", " + show(c.ByIP(address))
		}
		set(set(c, pod("b"), pod("c")))
		time.Sleep(time.Hour)
		// Another pod can have the address by now.
		equal(t, reads(), "none, b main deleted, none")
		time.Sleep(time.Second)
		equal(t, reads(), "none, none, none")
		equal(t, show(set(set(newCache(Options{KeepDeleted: -1}), pod("a"))).ByUID("a")), "none")
	})
}

func TestContainersOfAllKindsAndTheLastFormerOnesAreFound(t *testing.T) {
	c := newCache(Options{})
	for i := range maxFormerContainers + 2 {
		set(c, pod("a", runs(fmt.Sprint(i)), func(p *corev1.Pod) {
			last := corev1.ContainerState{Terminated: &corev1.ContainerStateTerminated{ContainerID: "cri-o://i"}}
			p.Status.InitContainerStatuses = []corev1.ContainerStatus{{Name: "init", LastTerminationState: last}}
			p.Status.EphemeralContainerStatuses = []corev1.ContainerStatus{{Name: "debug", ContainerID: "cri-o://e"}}
		}))
	}
	for id, want := range map[string]string{"": "none", "0": "none", "1": "a main", "i": "a init", "cri-o://e": "a debug"} {
		equal(t, show(c.ByContainerID(id)), want)
	}
}

func TestPodsShareOnlyEqualConditions(t *testing.T) {
	ready := func(status corev1.ConditionStatus) func(*corev1.Pod) {
		return func(p *corev1.Pod) {
			p.Status.Conditions = []corev1.PodCondition{{Type: corev1.PodReady, Status: status}}
		}
	}
	pods := set(newCache(Options{}), pod("a", ready("True")), pod("b", ready("False")), pod("c", ready("True"))).List()
	equal(t, &pods[0].Status.Conditions[0], &pods[2].Status.Conditions[0])
	equal(t, pods[1].Status.Conditions[0].Status, "False")
}

func TestReadsAllocateNothing(t *testing.T) {
	c := set(newCache(Options{}), pod("a"), pod("b", finished(0)))
	c.setHealth(nil, false)
	equal(t, testing.AllocsPerRun(1000, func() {
		c.ByContainerID("containerd://c-a")
		c.ByIP(address)
		must(c.OwnerOfIP(address))
		c.ByName("shop", "web")
		c.ByUID("a")
	}), 0)
}

// handle runs a handler, which waits until the test takes each change.
func handle(ctx context.Context, c *Cache) <-chan string {
	changes := make(chan string)
	report := func(text string, pods ...*corev1.Pod) {
		for _, p := range pods {
			text += " " + withoutScheme(p.Status.ContainerStatuses[0].ContainerID)
		}
		select {
		case changes <- text:
		case <-ctx.Done():
		}
	}
	go c.Handle(ctx, Handler{
		OnAdd:    func(p *corev1.Pod) { report("add", p) },
		OnUpdate: func(old, p *corev1.Pod) { report("update", old, p) },
		OnDelete: func(p *corev1.Pod) { report("delete", p) },
	})
	return changes
}

func TestSlowHandlerGetsOneChangeForEachPod(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := set(newCache(Options{}), pod("a"), pod("b"))
		changes := handle(t.Context(), c)
		equal(t, <-changes, "add c-a")
		synctest.Wait()
		set(c, pod("a", runs("2")), pod("b", runs("last")), pod("brief"))
		set(c, pod("a", runs("3")), pod("new"))
		for _, want := range []string{"add c-b", "delete last", "update c-a 3", "add c-new"} {
			equal(t, <-changes, want)
		}
	})
}

func TestSlowHandlerWithoutOnAddGetsTheChangesOfNewPods(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := set(newCache(Options{}), pod("a"))
		changes := make(chan string)
		go c.Handle(t.Context(), Handler{
			OnUpdate: func(old, p *corev1.Pod) { changes <- "update " + old.Status.ContainerStatuses[0].ContainerID },
			OnDelete: func(p *corev1.Pod) { changes <- "delete " + string(p.UID) },
		})
		synctest.Wait()
		set(c)
		synctest.Wait()
		set(c, pod("web"), pod("job"))
		set(c, pod("web", runs("2")))
		for _, want := range []string{"delete a", "delete job", "update containerd://c-web"} {
			equal(t, <-changes, want)
		}
	})
}

func TestHandlerLearnsOnceThatItHasHadTheInitialPods(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCache(Options{})
		start := func() *string {
			calls := new("")
			onAdd := func(p *corev1.Pod) { *calls += string(p.UID) + " " }
			go c.HandleWithSync(t.Context(), Handler{OnAdd: onAdd}, func() { *calls += "sync " })
			synctest.Wait()
			return calls
		}
		early := start()
		equal(t, *early, "")
		c.sync([]*entry{{pod: pod("a")}}, hiddenFields{}, nil)
		c.setHealth(errors.New("stale"), false)
		late := start()
		c.sync([]*entry{{pod: pod("a")}, {pod: pod("b")}}, hiddenFields{}, nil)
		synctest.Wait()
		equal(t, [...]string{*early, *late}, [...]string{"a sync b ", "a sync b "})
	})
}

func TestFakeCacheCopiesItsPodsAndCanBeStale(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := pod("", runs("1"))
		c, writer := NewFakeCache(p)
		changes := handle(t.Context(), c)
		equal(t, <-changes, "add 1")
		runs("2")(p)
		writer.Put(p)
		equal(t, <-changes, "update 1 2")
		writer.Put(c.List()[0])
		synctest.Wait()
		writer.Delete("shop/web")
		equal(t, <-changes, "delete 2")
		for _, reason := range []error{status.Error(codes.PermissionDenied, ""), nil} {
			writer.SetStale(reason)
			equal(t, c.WaitForSync(t.Context()), reason)
		}
	})
}

func TestSyncHoldsNoMoreDeletedPodsThanTheCacheKeeps(t *testing.T) {
	s := store{keepDeleted: time.Hour, maxDeleted: 2}
	var deleted []*entry
	for _, step := range []struct{ minutesAgo, held int }{{90, 0}, {30, 1}, {20, 2}, {10, 2}} {
		e := &entry{deletion: &deletion{at: time.Now().Add(-time.Duration(step.minutesAgo) * time.Minute)}}
		deleted = s.appendDeleted(deleted, e)
		equal(t, len(deleted), step.held)
		equal(t, step.held == 0 || deleted[step.held-1] == e, true)
	}
}
