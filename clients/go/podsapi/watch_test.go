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

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	corev1 "k8s.io/api/core/v1"
	kubelet "k8s.io/kubelet/pkg/apis/pods/v1alpha1"
)

// A fakeServer lets the test answer each watch. It is made of the kubelet's generated code.
type fakeServer struct {
	kubelet.UnimplementedPodsServer
	socket string
	calls  chan fakeCall
}

type fakeCall struct {
	kubelet.Pods_WatchPodsServer
	end chan error
}

func serve(t *testing.T, options ...grpc.ServerOption) *fakeServer {
	// The path of t.TempDir can be too long for a socket.
	directory := must(os.MkdirTemp("", "podsapi"))
	s := &fakeServer{socket: filepath.Join(directory, "socket"), calls: make(chan fakeCall, 16)}
	server := grpc.NewServer(options...)
	kubelet.RegisterPodsServer(server, s)
	go server.Serve(must(net.Listen("unix", s.socket)))
	t.Cleanup(func() {
		server.Stop()
		os.RemoveAll(directory)
	})
	return s
}

func (s *fakeServer) WatchPods(_ *kubelet.WatchPodsRequest, stream kubelet.Pods_WatchPodsServer) error {
	call := fakeCall{stream, make(chan error, 1)}
	s.calls <- call
	select {
	case err := <-call.end:
		return err
	case <-stream.Context().Done():
		return nil
	}
}

// accept answers the next watch as pods-api does.
func (s *fakeServer) accept(t *testing.T, resume string) fakeCall {
	t.Helper()
	call := <-s.calls
	equal(t, call.metadata("x-pods-api-resume"), resume)
	call.SendHeader(metadata.Pairs("x-pods-api-revision", "1"))
	return call
}

func (c fakeCall) metadata(name string) string {
	return metadata.ValueFromIncomingContext(c.Context(), name)[0]
}

func (c fakeCall) send(kind kubelet.EventType, pod *corev1.Pod, revision uint64) {
	event := &kubelet.WatchPodsEvent{Type: kind}
	if pod != nil {
		event.Pod = must(pod.Marshal())
	}
	event.ProtoReflect().SetUnknown([]byte(integerField(1000, revision)))
	c.Send(event)
}

func (c fakeCall) sync(revision uint64, pods ...*corev1.Pod) {
	for _, pod := range pods {
		c.send(kubelet.EventType_ADDED, pod, 0)
	}
	c.send(kubelet.EventType_INITIAL_SYNC_COMPLETE, nil, revision)
}

func TestCacheResumesOrReplacesItsPodsAtOnce(t *testing.T) {
	s, stopped := serve(t), status.Error(codes.Unavailable, "stopped")
	c := StartCache(t.Context(), Options{Socket: s.socket, Fields: []string{"metadata.labels"}})
	changes := handle(t.Context(), c)
	(<-s.calls).end <- status.Error(codes.FailedPrecondition, "not ready")
	call := s.accept(t, "0")
	equal(t, strings.Count(call.metadata("x-kubernetes-fieldmask"), ","), 64-45)
	call.Send(&kubelet.WatchPodsEvent{Type: eventAdded, Pod: []byte("no pod")})
	call.sync(5, pod("a"), pod("b"))
	equal(t, c.WaitForSync(t.Context()), nil)
	equal(t, <-changes+", "+<-changes, "add c-a, add c-b")
	call.send(kubelet.EventType_UNSPECIFIED, nil, 7)
	call.end <- stopped

	call = s.accept(t, "7")
	call.send(kubelet.EventType_MODIFIED, pod("a", runs("2")), 8)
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
		call.sync(1, pod("a"))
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
	call.send(kubelet.EventType_DELETED, pod("finished"), 0)
	call.send(kubelet.EventType_MODIFIED, pod("forced"), 0)
	equal(t, <-changes, "add c-finished")
	call = <-s.calls
	equal(t, show(c.ByUID("finished"))+", "+show(c.ByUID("forced")), "finished, none")
	equal(t, c.Stale(), nil)
	call.sync(0)
	equal(t, <-changes, "delete c-finished")
}

func TestKubeletIsChosenOnlyUntilTheServerHasAppeared(t *testing.T) {
	s := sockets{preferred: filepath.Join(t.TempDir(), "ours"), fallback: filepath.Join(t.TempDir(), "kubelet")}
	equal(t, s.choose(), s.preferred)
	for _, path := range []string{s.fallback, s.preferred} {
		equal(t, os.WriteFile(path, nil, 0o600), nil)
		equal(t, s.choose(), path)
	}
	equal(t, os.Remove(s.preferred), nil)
	equal(t, s.choose(), s.preferred)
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
