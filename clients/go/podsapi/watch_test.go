//go:build go1.26

package podsapi

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	corev1 "k8s.io/api/core/v1"
)

func TestCacheResumesOrReplacesItsPodsAtOnce(t *testing.T) {
	s, stopped := serve(t), status.Error(codes.Unavailable, "stopped")
	c := StartCache(t.Context(), Options{Socket: s.socket, Fields: []string{"metadata.labels"}})
	changes := handle(t.Context(), c)
	(<-s.calls).end <- status.Error(codes.FailedPrecondition, "not ready")
	call := s.accept(t, "0")
	equal(t, strings.Contains(call.metadata("x-kubernetes-fieldmask"), ",metadata.ownerReferences,"), true)
	call.SendMsg([]byte(integerField(1, eventAdded) + textField(2, "no pod")))
	call.sync(5, pod("a"), pod("b"))
	equal(t, c.WaitForSync(t.Context()), nil)
	equal(t, <-changes+", "+<-changes, "add c-a, add c-b")
	call.send(0, nil, 7)
	call.end <- stopped

	call = s.accept(t, "7")
	call.send(eventModified, pod("a", runs("2")), 8)
	equal(t, <-changes, "update c-a 2")
	equal(t, c.Stale(), nil)
	call.end <- stopped

	(<-s.calls).end <- status.Error(codes.OutOfRange, "expired")
	call = s.accept(t, "0")
	call.send(eventAdded, pod("of half a sync"), 0)
	call.end <- stopped
	call = s.accept(t, "0")
	equal(t, status.Code(c.Stale()), codes.Unavailable)
	equal(t, len(c.List()), 2)
	call.sync(20, pod("b"), pod("c"))
	equal(t, <-changes+", "+<-changes, "delete 2, add c-c")

	call.send(eventAdded, pod("without a revision"), 0)
	call.end <- stopped
	s.accept(t, "0")
}

func TestRefusalsReachTheCaller(t *testing.T) {
	s := serve(t)
	check := func(field string, want codes.Code, answer func()) {
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		c := StartCache(ctx, Options{Socket: s.socket, Fields: []string{field}})
		answer()
		equal(t, status.Code(c.Handle(ctx, Handler{})), want)
		equal(t, status.Code(c.WaitForSync(ctx)), want)
	}
	check("spek", codes.InvalidArgument, func() { (<-s.calls).end <- status.Error(codes.InvalidArgument, "") })
	check("späc", codes.InvalidArgument, func() {})
	check("spec", codes.PermissionDenied, func() { s.accept(t, "0").sync(1, pod("")) })
	check("*", codes.PermissionDenied, func() {
		call := s.accept(t, "0")
		equal(t, call.metadata("x-kubernetes-fieldmask"), "")
		call.end <- status.Error(codes.PermissionDenied, "")
	})
}

func TestWaitThatEndsSaysWhatIsMissing(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	c := StartCache(ctx, Options{Socket: serve(t).socket + "-missing"})
	<-c.currentHealth().replaced
	cancel()
	for _, err := range []error{c.WaitForSync(ctx), c.Handle(t.Context(), Handler{})} {
		if !errors.Is(err, context.Canceled) || !strings.Contains(err.Error(), "check that pods-api runs") {
			t.Fatal(err)
		}
	}
}

func TestOnlyASyncRemovesAPodAtTheKubelet(t *testing.T) {
	s := serve(t)
	c := StartCache(t.Context(), Options{Socket: s.socket})
	changes := handle(t.Context(), c)
	call := <-s.calls
	call.sync(0, pod("finished"))
	call.send(eventDeleted, pod("finished"), 0)
	call.send(eventModified, pod("forced"), 0)
	equal(t, <-changes, "add c-finished")
	call = <-s.calls
	equal(t, show(c.ByUID("finished"))+", "+show(c.ByUID("forced")), "finished, none")
	equal(t, c.Stale(), nil)
	call.sync(0)
	equal(t, <-changes, "delete c-finished")
}

func TestRestartedKubeletWithOnlyStaticPodsRemovesNoOtherPod(t *testing.T) {
	static := func(p *corev1.Pod) { p.Annotations = map[string]string{"kubernetes.io/config.source": "file"} }
	s := serve(t)
	c := StartCache(t.Context(), Options{Socket: s.socket})
	changes := handle(t.Context(), c)
	(<-s.calls).sync(0, pod("api"), pod("old", static))
	equal(t, <-changes+", "+<-changes, "add c-api, add c-old")
	call := <-s.calls
	// The first list comes from a new socket, and the second one after a failure.
	equal(t, os.Chtimes(s.socket, time.Time{}, time.Unix(1, 0)), nil)
	for range 2 {
		call.sync(0, pod("new", static))
		call = <-s.calls
		equal(t, errors.Unwrap(c.Stale()), ErrOnlyStaticPods)
		equal(t, show(c.ByUID("api")), "api")
	}
	equal(t, <-changes+", "+<-changes, "delete c-old, add c-new")
	call.sync(0, pod("new", static), pod("other"))
	equal(t, <-changes+", "+<-changes, "delete c-api, add c-other")
	equal(t, c.Stale(), nil)
}

// watchEvents runs a watch, which waits until the test takes each event.
func watchEvents(t *testing.T, s *fakeServer, selector Selector) (expect func(...string)) {
	events := make(chan string)
	go func() {
		for event, err := range Watch(t.Context(), Options{Socket: s.socket}, selector) {
			text := string(event.Type)
			if err != nil {
				text = status.Code(err).String()
			} else if event.Pod != nil {
				text += " " + string(event.Pod.UID)
			}
			select {
			case events <- text:
			case <-t.Context().Done():
			}
		}
	}()
	return func(wanted ...string) {
		t.Helper()
		for _, want := range wanted {
			equal(t, <-events, want)
		}
	}
}

func TestSlowWatchGetsEveryEventOrANewSync(t *testing.T) {
	s := serve(t)
	expect := watchEvents(t, s, Selector{Namespace: "shop", Labels: "app=web"})
	call := s.accept(t, "0")
	equal(t, call.metadata("x-pods-api-namespace")+" "+call.metadata("x-pods-api-labels"), "shop app=web")
	call.sync(1, pod("a"))
	call.send(eventAdded, pod("job"), 2)
	call.send(eventModified, pod("job", finished(0)), 3)
	call.end <- status.Error(codes.ResourceExhausted, "too slow")
	expect("SyncStarted", "SyncPod a", "SyncDone", "Updated job", "Updated job", "ResourceExhausted")
	call = s.accept(t, "3")
	call.send(eventDeleted, pod("job"), 4)
	call.end <- status.Error(codes.Unavailable, "stopped")
	expect("Resumed", "Deleted job", "Unavailable")
	(<-s.calls).end <- status.Error(codes.OutOfRange, "expired")
	s.accept(t, "0").sync(9)
	expect("SyncStarted", "SyncDone")
}

func TestLeavingTheLoopEndsTheWatch(t *testing.T) {
	s, ended := serve(t), make(chan struct{})
	go func() {
		defer close(ended)
		call := <-s.calls
		call.sync(0, pod("a"), pod("b"))
		<-call.Context().Done()
	}()
	for event := range Watch(t.Context(), Options{Socket: s.socket}, Selector{}) {
		equal(t, event.Type, SyncStarted)
		break
	}
	<-ended
}

func TestSelectorsAlsoWorkAtTheKubelet(t *testing.T) {
	web := func(p *corev1.Pod) { p.Labels = map[string]string{"app": "web"} }
	s := serve(t)
	expect := watchEvents(t, s, Selector{Namespace: "shop", Labels: "app in (web)"})
	(<-s.calls).sync(0, pod("a", web), pod("b"), pod("c", web, func(p *corev1.Pod) { p.Namespace = "other" }))
	expect("SyncStarted", "SyncPod a", "SyncDone")

	k := must(newKubeletCall(Selector{Labels: "app=web"}, s.socket, nil))
	_, ok := k.translate(eventAdded, pod("a"))
	equal(t, ok, false)
	equal(t, fmt.Sprint(k.translate(eventModified, pod("a", web))), fmt.Sprint(eventModified, true))
	equal(t, fmt.Sprint(k.translate(eventModified, pod("a"))), fmt.Sprint(eventDeleted, true))
	_, err := newKubeletCall(Selector{Labels: "app web"}, s.socket, nil)
	equal(t, status.Code(err), codes.InvalidArgument)
}

func TestKubeletIsChosenOnlyUntilTheServerHasListened(t *testing.T) {
	directory := filepath.Dir(serve(t).socket)
	ours, kubelet := filepath.Join(directory, "ours"), filepath.Join(directory, "kubelet")
	watch, calls := sockets{preferred: ours, fallback: kubelet, forWatch: true}, sockets{preferred: ours, fallback: kubelet}
	chosen := func() string { return filepath.Base(watch.choose()) + " " + filepath.Base(calls.choose()) }
	equal(t, chosen(), "ours ours")
	dead := must(net.ListenUnix("unix", &net.UnixAddr{Name: ours}))
	dead.SetUnlinkOnClose(false)
	dead.Close()
	equal(t, chosen(), "ours ours")
	defer must(net.Listen("unix", kubelet)).Close()
	equal(t, chosen(), "kubelet ours")
	equal(t, os.Remove(ours), nil)
	equal(t, chosen(), "kubelet kubelet")
	server := must(net.Listen("unix", ours))
	equal(t, chosen(), "ours ours")
	server.Close()
	equal(t, chosen(), "ours ours")
}

func TestMemoryIsFlatOverAHundredThousandPodsWithAStalledHandler(t *testing.T) {
	s := serve(t)
	c := StartCache(t.Context(), Options{Socket: s.socket})
	handle(t.Context(), c)
	call := s.accept(t, "0")
	call.sync(1, pod("a"))
	heapAfter := func(first, end int) uint64 {
		for i := first; i < end; i++ {
			p := pod(fmt.Sprint(i))
			p.Name, p.Status.PodIPs[0].IP = fmt.Sprint(i), fmt.Sprintf("10.%d.%d.%d", i>>16, i>>8&255, i&255)
			call.send(eventAdded, p, 2)
			call.send(eventDeleted, p, 2)
		}
		// The same watch goes on, because its end could free what has leaked.
		marker := pod(fmt.Sprint("after ", end))
		call.send(eventAdded, marker, 2)
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		c.Handle(ctx, Handler{OnAdd: func(p *corev1.Pod) {
			if p.UID == marker.UID {
				cancel()
			}
		}})
		var memory runtime.MemStats
		// Pools are emptied by the second collection.
		runtime.GC()
		runtime.GC()
		runtime.ReadMemStats(&memory)
		return memory.HeapAlloc
	}
	early, late := heapAfter(0, 20_000), heapAfter(20_000, 100_000)
	t.Logf("heap: %d bytes, then %d", early, late)
	equal(t, late < early+early/10, true)
}

func TestOnlyACacheAsksForDeletedPods(t *testing.T) {
	s := serve(t)
	request := func() (fakeCall, string) {
		call, request := s.accept(t, "0"), []byte{}
		call.RecvMsg(&request)
		return call, string(request)
	}
	c := StartCache(t.Context(), Options{Socket: s.socket})
	call, sent := request()
	equal(t, sent, integerField(1000, 1))
	for uid, age := range map[string]uint64{"old": 121_000, "job": 1} {
		call.SendMsg([]byte(integerField(1, eventDeleted) + textField(2, string(must(pod(uid).Marshal()))) + integerField(1001, age)))
	}
	call.sync(1)
	equal(t, c.WaitForSync(t.Context()), nil)
	equal(t, show(c.ByUID("old"))+", "+show(c.ByContainerID("c-job")), "none, job main deleted")

	StartCache(t.Context(), Options{Socket: s.socket, KeepDeleted: -1})
	_, sent = request()
	equal(t, sent, "")
	go func() {
		for range Watch(t.Context(), Options{Socket: s.socket}, Selector{}) {
		}
	}()
	_, sent = request()
	equal(t, sent, "")
}
