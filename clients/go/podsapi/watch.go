package podsapi

import (
	"context"
	"errors"
	"fmt"
	"hash/maphash"
	"log/slog"
	"math/rand/v2"
	"strconv"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
)

const (
	// The pause after a failure doubles from the first to the longest. Jitter adds up to as much again.
	firstRetry, longestRetry = 50 * time.Millisecond, 2 * time.Second
	// An administrator can end a refusal. An agent that only reads its cache must not stay stale after that.
	retryAfterRefusal = 15 * time.Second
	// The kubelet closes a connection after several such pings, but no watch of it lasts that long.
	pingAfter, pingTimeout = 20 * time.Second, 10 * time.Second
	// The time between two syncs at the kubelet doubles from the first to the longest.
	firstResync, longestResync = time.Second, 30 * time.Second
	// A fixed flow-control window saves the pings with which gRPC would find its size.
	windowBytes = 1 << 20
)

// The values of v1alpha1.EventType.
const (
	eventAdded = iota + 1
	eventModified
	eventDeleted
	eventSynced
)

var (
	hashSeed  = maphash.MakeSeed()
	errResync = errors.New("the next sync is due")
)

// A watch keeps a cache current with one call of WatchPods after the other. It has a goroutine of its own.
type watch struct {
	cache   *Cache
	sockets *sockets
	mask    string
	logger  *slog.Logger
	// The next call continues after this revision. With 0, it begins with all pods.
	revision uint64
	// The last time between two syncs at the kubelet.
	resync time.Duration
}

type event struct {
	kind     int
	revision uint64
	// nil if the event has no pod.
	entry *entry
}

func (w *watch) run(ctx context.Context) {
	var pause time.Duration
	for ctx.Err() == nil {
		socket, start := w.sockets.choose(), time.Now()
		err := w.call(ctx, socket)
		if err == errResync || ctx.Err() != nil {
			continue
		}
		code := status.Code(err)
		if code == codes.OutOfRange && w.revision != 0 {
			w.revision = 0
			continue
		}
		if time.Since(start) > longestRetry {
			pause = 0
		}
		pause = min(max(2*pause, firstRetry), longestRetry)
		if isRefusal(code) {
			pause = retryAfterRefusal
		}
		err = fmt.Errorf("watching the pods at %s: %w", socket, err)
		if last := w.cache.Stale(); last == nil || last.Error() != err.Error() {
			w.logger.Warn("the cache of pods is stale", "error", err)
		}
		w.cache.setHealth(err, isRefusal(code))
		select {
		case <-time.After(pause + rand.N(pause)):
		case <-ctx.Done():
		}
	}
	w.cache.setHealth(errors.Join(fmt.Errorf("the cache has ended: %w", ctx.Err()), w.cache.Stale()), true)
}

func isRefusal(code codes.Code) bool {
	switch code {
	case codes.InvalidArgument, codes.PermissionDenied, codes.Unauthenticated, codes.Unimplemented:
		return true
	}
	return false
}

// call follows one call on a new connection to its end.
func (w *watch) call(ctx context.Context, socket string) error {
	connection, err := newConnection(socket,
		grpc.WithKeepaliveParams(keepalive.ClientParameters{Time: pingAfter, Timeout: pingTimeout}),
		grpc.WithStaticStreamWindowSize(windowBytes), grpc.WithStaticConnWindowSize(windowBytes))
	if err != nil {
		return err
	}
	defer connection.Close()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stream, err := w.open(ctx, connection)
	if err != nil {
		return connection.explain(err)
	}
	// If the call has failed, there is no header, and the first read returns the error.
	header, _ := stream.Header()
	hasRevisions := len(header.Get("x-pods-api-revision")) > 0
	var entries []*entry
	if w.revision == 0 || !hasRevisions {
		if entries, err = w.sync(stream); err != nil {
			return err
		}
	}
	w.cache.setHealth(nil, false)
	if !hasRevisions {
		return w.followKubelet(stream, uidsOf(entries), cancel)
	}
	return w.follow(stream)
}

func (w *watch) open(ctx context.Context, connection *connection) (grpc.ClientStream, error) {
	ctx, err := withMask(ctx, w.mask)
	if err != nil {
		return nil, err
	}
	ctx = metadata.AppendToOutgoingContext(ctx, "x-pods-api-resume", strconv.FormatUint(w.revision, 10))
	stream, err := connection.NewStream(ctx, &grpc.StreamDesc{ServerStreams: true}, "/v1alpha1.Pods/WatchPods")
	if err != nil {
		return nil, err
	}
	if err := stream.SendMsg([]byte{}); err != nil {
		return nil, err
	}
	return stream, stream.CloseSend()
}

// sync reads all pods, and only then replaces those of the cache.
func (w *watch) sync(stream grpc.ClientStream) (entries []*entry, err error) {
	for {
		switch event, err := w.receive(stream); {
		case err != nil:
			return nil, err
		case event.kind == eventSynced:
			w.cache.update(func(s *store) { s.replace(entries) })
			w.revision = event.revision
			return entries, nil
		case event.entry != nil:
			entries = append(entries, event.entry)
		}
	}
}

func (w *watch) follow(stream grpc.ClientStream) error {
	for {
		event, err := w.receive(stream)
		switch {
		case err != nil:
			return err
		case event.entry == nil:
		case event.kind == eventDeleted:
			w.cache.update(func(s *store) { s.remove(event.entry.pod.UID) })
		default:
			w.cache.update(func(s *store) { s.put(event.entry) })
		}
		// After an event without a revision, an older revision would bring back states that are over.
		w.revision = event.revision
	}
}

// followKubelet applies events until the next sync is due.
//
// Only a sync shows which pods exist. The kubelet sends DELETED for a finished pod that it keeps, nothing when that pod
// leaves, and MODIFIED for a pod that was deleted by force. So such events only bring the next sync forward.
func (w *watch) followKubelet(stream grpc.ClientStream, known map[types.UID]bool, cancel func()) error {
	w.resync = min(max(2*w.resync, firstResync), longestResync)
	timer := time.AfterFunc(w.resync, cancel)
	for {
		switch event, err := w.receive(stream); {
		case err != nil:
			if !timer.Stop() {
				return errResync
			}
			return err
		case event.entry == nil:
		case event.kind == eventAdded || (event.kind == eventModified && known[event.entry.pod.UID]):
			known[event.entry.pod.UID] = true
			w.cache.update(func(s *store) { s.put(event.entry) })
		case w.resync > firstResync:
			w.resync = firstResync
			if timer.Stop() {
				timer.Reset(firstResync)
			}
		}
	}
}

func (w *watch) receive(stream grpc.ClientStream) (e event, err error) {
	var message, encoded []byte
	if err := stream.RecvMsg(&message); err != nil {
		return e, err
	}
	err = fields{1: &e.kind, 2: &encoded, 1000: &e.revision}.decode(message)
	if err != nil || e.kind < eventAdded || e.kind > eventDeleted {
		return e, err
	}
	pod := &corev1.Pod{}
	if err := pod.Unmarshal(encoded); err != nil {
		// One pod must not keep all others from the agent.
		w.logger.Warn("ignoring a pod that cannot be decoded", "name", pod.Name, "error", err)
		return e, nil
	}
	if pod.UID == "" {
		return e, status.Error(codes.PermissionDenied, "pods have no UID; add metadata.uid to the fields of the access rule")
	}
	e.entry = &entry{pod: pod, hash: maphash.Bytes(hashSeed, encoded)}
	return e, nil
}
