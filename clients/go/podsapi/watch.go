package podsapi

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"hash/maphash"
	"iter"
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
)

const (
	// The pause after a failure doubles from the first to the longest. Jitter adds up to as much again.
	firstRetry, longestRetry = 50 * time.Millisecond, 2 * time.Second
	// An administrator can end a refusal. An agent that only reads its cache must not stay stale after that.
	retryAfterRefusal = 15 * time.Second
	// The kubelet closes a connection after several such pings, but no watch of it lasts that long.
	pingAfter, pingTimeout = 20 * time.Second, 10 * time.Second
	// A fixed flow-control window saves the pings with which gRPC would find its size.
	windowBytes = 1 << 20
	// A watch sends only one small request. gRPC would keep a buffer of 32 KiB for that.
	writeBufferBytes = 2 << 10
	// The streams of containers and of metadata have small messages, so they need no 32 KiB to read, either.
	smallReadBufferBytes = 4 << 10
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

// A watch follows the server with one call of WatchPods after the other, in the goroutine that reads its events.
type watch struct {
	sockets  *sockets
	mask     string
	selector Selector
	logger   *slog.Logger
	retries  retryPause
	// Whether the watch asks for its access rule before each sync, and the answer.
	readsRule bool
	rule      string
	// Whether each sync also asks for the pods that were deleted recently.
	withDeleted bool
	// The next call continues after this revision. With 0, it begins with all pods.
	revision uint64
	// Whether the last complete sync, or an event since then, had a pod of the API server.
	hasAPIPods bool
	// The current or last call. It is nil at pods-api, and after a failure.
	kubelet *kubeletCall
}

// A message is a decoded WatchPodsEvent.
type message struct {
	kind     int
	revision uint64
	// The age of a deleted pod in a sync.
	deletedMsAgo uint64
	// nil if the message has no pod.
	pod  *corev1.Pod
	hash uint64
}

func newWatch(options Options, selector Selector) *watch {
	sockets := options.sockets()
	sockets.forWatch = true
	logger := cmp.Or(options.Logger, slog.Default())
	return &watch{sockets: sockets, mask: options.mask(), selector: selector, logger: logger}
}

func (w *watch) events(ctx context.Context) iter.Seq2[Event, error] {
	return func(yield func(Event, error) bool) {
		ctx, stop := context.WithCancel(ctx)
		defer stop()
		w.run(ctx, func(event Event, err error) {
			if ctx.Err() == nil && !yield(event, err) {
				stop()
			}
		})
	}
}

func (w *watch) run(ctx context.Context, emit func(Event, error)) {
	for ctx.Err() == nil {
		socket, start := w.sockets.choose(), time.Now()
		err := w.call(ctx, socket, func(event Event) { emit(event, nil) })
		if err == errResync {
			continue
		}
		w.kubelet = nil
		if status.Code(err) == codes.OutOfRange && w.revision != 0 {
			w.revision = 0
			continue
		}
		emit(Event{}, fmt.Errorf("watching the pods at %s: %w", socket, err))
		sleep(ctx, w.retries.after(start, err))
	}
}

// A retryPause chooses the pauses between calls.
type retryPause struct {
	// The last one, without its jitter.
	last time.Duration
	// The default is retryAfterRefusal.
	afterRefusal time.Duration
}

// after returns the pause after a call that began at start, and has failed.
func (r *retryPause) after(start time.Time, err error) time.Duration {
	pause := min(max(2*r.last, firstRetry), longestRetry)
	if IsRefusal(err) {
		pause = cmp.Or(r.afterRefusal, retryAfterRefusal)
	} else if time.Since(start) > longestRetry {
		pause = firstRetry
	}
	r.last = pause
	return pause + rand.N(pause)
}

func newWatchConnection(socket string, options ...grpc.DialOption) (*connection, error) {
	return newConnection(socket, append(options,
		grpc.WithKeepaliveParams(keepalive.ClientParameters{Time: pingAfter, Timeout: pingTimeout}),
		grpc.WithInitialWindowSize(windowBytes), grpc.WithInitialConnWindowSize(windowBytes),
		grpc.WithWriteBufferSize(writeBufferBytes))...)
}

func sleep(ctx context.Context, duration time.Duration) {
	select {
	case <-time.After(duration):
	case <-ctx.Done():
	}
}

// call follows one call on a new connection to its end.
func (w *watch) call(ctx context.Context, socket string, emit func(Event)) error {
	connection, err := newWatchConnection(socket)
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
	header, _ := stream.Header()
	if header == nil {
		// The call has failed, and the first read returns the error.
		return stream.RecvMsg(new([]byte))
	}
	if len(header.Get("x-pods-api-revision")) == 0 {
		return w.followKubelet(stream, socket, cancel, emit)
	}
	w.kubelet = nil
	if w.revision != 0 {
		emit(Event{Type: Resumed})
		return w.follow(stream, emit)
	}
	if w.readsRule {
		if w.rule, err = readRule(ctx, connection); err != nil {
			return err
		}
	}
	if err := w.sync(stream, emit); err != nil {
		return err
	}
	return w.follow(stream, emit)
}

func (w *watch) open(ctx context.Context, connection *connection) (grpc.ClientStream, error) {
	ctx, err := withMetadata(ctx, w.mask, w.selector)
	if err != nil {
		return nil, err
	}
	ctx = metadata.AppendToOutgoingContext(ctx, "x-pods-api-resume", strconv.FormatUint(w.revision, 10))
	var request []byte
	if w.withDeleted {
		request = []byte(integerField(1000, 1))
	}
	return connection.openStream(ctx, "/v1alpha1.Pods/WatchPods", request)
}

func (c *connection) openStream(ctx context.Context, method string, request []byte) (grpc.ClientStream, error) {
	stream, err := c.NewStream(ctx, &grpc.StreamDesc{ServerStreams: true}, method)
	if err != nil {
		return nil, err
	}
	if err := stream.SendMsg(request); err != nil {
		return nil, err
	}
	return stream, stream.CloseSend()
}

// sync reads all pods.
func (w *watch) sync(stream grpc.ClientStream, emit func(Event)) error {
	emit(Event{Type: SyncStarted})
	listsAPIPods := false
	for {
		switch m, err := w.receive(stream); {
		case err != nil:
			return err
		case m.kind == eventSynced:
			if w.kubelet != nil && w.kubelet.mayHaveRestarted && w.hasAPIPods && !listsAPIPods {
				return ErrOnlyStaticPods
			}
			w.revision, w.hasAPIPods = m.revision, listsAPIPods
			emit(Event{Type: SyncDone})
			return nil
		case m.pod != nil && m.kind == eventDeleted && w.kubelet == nil:
			at := time.Now().Add(-time.Duration(m.deletedMsAgo) * time.Millisecond)
			emit(Event{Type: SyncPod, Pod: m.pod, hash: m.hash, deletion: &deletion{at: at}})
		case m.pod != nil:
			listsAPIPods = listsAPIPods || !isStatic(m.pod)
			if event, ok := w.eventOf(m); ok && event.Type == Updated {
				event.Type = SyncPod
				emit(event)
			}
		}
	}
}

func (w *watch) follow(stream grpc.ClientStream, emit func(Event)) error {
	for {
		m, err := w.receive(stream)
		if err != nil {
			return err
		}
		// After an event without a revision, an older revision would bring back states that are over.
		w.revision = m.revision
		if m.pod == nil {
			continue
		}
		w.hasAPIPods = w.hasAPIPods || (m.kind == eventAdded && !isStatic(m.pod))
		if event, ok := w.eventOf(m); ok {
			emit(event)
		}
	}
}

// followKubelet reads all pods, and then events until the next sync is due.
func (w *watch) followKubelet(stream grpc.ClientStream, socket string, cancel func(), emit func(Event)) (err error) {
	w.revision, w.rule = 0, ""
	if w.kubelet, err = newKubeletCall(w.selector, socket, w.kubelet); err != nil {
		return err
	}
	if err := w.sync(stream, emit); err != nil {
		return err
	}
	w.kubelet.timer = time.AfterFunc(w.kubelet.resync, cancel)
	err = w.follow(stream, emit)
	if !w.kubelet.timer.Stop() {
		return errResync
	}
	return err
}

func (w *watch) eventOf(m message) (Event, bool) {
	kind, ok := m.kind, true
	if w.kubelet != nil {
		kind, ok = w.kubelet.translate(kind, m.pod)
	}
	if kind == eventDeleted {
		return Event{Type: Deleted, Pod: m.pod}, ok
	}
	return Event{Type: Updated, Pod: m.pod, hash: m.hash}, ok
}

func (w *watch) receive(stream grpc.ClientStream) (m message, err error) {
	var received, encoded []byte
	if err := stream.RecvMsg(&received); err != nil {
		return m, err
	}
	err = fields{1: &m.kind, 2: &encoded, 1000: &m.revision, 1001: &m.deletedMsAgo}.decode(received)
	if err != nil || m.kind < eventAdded || m.kind > eventDeleted {
		return m, err
	}
	pod := &corev1.Pod{}
	if err := pod.Unmarshal(encoded); err != nil {
		// One pod must not keep all others from the agent.
		w.logger.Warn("ignoring a pod that cannot be decoded", "name", pod.Name, "error", err)
		return m, nil
	}
	if pod.UID == "" {
		return m, status.Error(codes.PermissionDenied, "pods have no UID; add metadata.uid to the fields of the access rule")
	}
	m.pod, m.hash = pod, maphash.Bytes(hashSeed, encoded)
	return m, nil
}
