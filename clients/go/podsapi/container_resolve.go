package podsapi

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"strings"
	"sync"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

const (
	// How long the server may wait for the pod of a new cgroup, and how much longer it may take to answer.
	lookupWait, lookupMargin = 2 * time.Second, time.Second
	// Half of the waiting lookups that the server allows a caller.
	maxLookups = 32
	maxQueued  = 1024
	maxAnswers = 8192
	// The pauses before an unknown cgroup is looked up again.
	firstRepeat, lastRepeat = 500 * time.Millisecond, 30 * time.Second
	// The start of the server's message if a cgroup is not certainly outside of pods.
	unknownCgroup = "unknown cgroup"
)

// A lookupServer is a [Client], or the model of a test.
type lookupServer interface {
	WhoAmI(ctx context.Context) (Identity, error)
	lookupUntil(ctx context.Context, key Key, end time.Time) (Match, error)
}

// A resolver asks the server in the background about the cgroups that a cache lacks, and remembers the answers.
type resolver struct {
	server lookupServer
	// Readers of the cache add cgroups without waiting, and run takes them. If it is full, the next event tries again.
	queue   chan uint64
	changed *broadcast
	// Guards the other fields, for these readers and the goroutines of run.
	mutex   sync.Mutex
	answers map[uint64]*question
	// Why the last call has failed. It is nil while the server answers.
	failure error
}

// An answer is what is known about a cgroup.
type answer struct {
	origin Origin
	match  ContainerMatch
	// When the cache first lacked the cgroup. It is zero once the server has said that it will not find it.
	missed  time.Time
	failure error
}

type question struct {
	answer
	isQueued bool
	// When an unknown cgroup may be looked up again, and the pause before that.
	repeat time.Time
	pause  time.Duration
}

func newResolver(server lookupServer, changed *broadcast) *resolver {
	return &resolver{server: server, changed: changed, queue: make(chan uint64, maxQueued), answers: map[uint64]*question{}}
}

// answerFor returns what is known, and asks the server if that is nothing.
func (r *resolver) answerFor(id uint64) answer {
	r.mutex.Lock()
	defer r.mutex.Unlock()
	q := r.answers[id]
	if q == nil {
		if len(r.answers) >= maxAnswers {
			maps.DeleteFunc(r.answers, func(_ uint64, q *question) bool { return !q.isQueued })
		}
		q = &question{answer: answer{missed: time.Now()}}
		r.answers[id] = q
	}
	if q.origin == OriginUnknown && !q.isQueued && !time.Now().Before(q.repeat) {
		select {
		case r.queue <- id:
			q.isQueued = true
		default:
		}
	}
	q.failure = r.failure
	return q.answer
}

// run asks until ctx ends. After a failure, it makes one attempt for each backoff, until the server answers again.
func (r *resolver) run(ctx context.Context, logger *slog.Logger) {
	var retries retryPause
	var logged string
	for {
		var id uint64
		select {
		case id = <-r.queue:
		case <-ctx.Done():
			r.update(func() { r.failure = ctx.Err() })
			return
		}
		start, err := time.Now(), r.probe(ctx, id)
		if err == nil {
			r.update(func() { r.failure = nil })
			err = r.askAll(ctx, id)
		} else {
			r.update(func() { r.answers[id].isQueued = false })
		}
		r.update(func() { r.failure = err })
		// The watch reports a server that is down.
		if IsRefusal(err) && err.Error() != logged {
			logged = err.Error()
			logger.Warn("the cgroups of the host stay unknown", "error", err)
		}
		sleep(ctx, retries.after(start, err))
	}
}

// probe checks that lookups work. It reads the access rule first, because a rejected call would raise an alert.
func (r *resolver) probe(ctx context.Context, id uint64) error {
	ctx, cancel := context.WithTimeout(ctx, lookupMargin)
	defer cancel()
	self, err := r.server.WhoAmI(ctx)
	if err != nil {
		return err
	}
	if !allowsLookup(self.Rule) {
		return status.Errorf(codes.PermissionDenied, "the access rule %q lacks the method lookup; add it to its methods", self.Rule)
	}
	if _, err = r.server.lookupUntil(ctx, CgroupID(id), time.Now()); errors.Is(err, ErrNotFound) {
		return nil
	}
	return err
}

// askAll looks up a cgroup, and then those of the queue, until a call fails.
func (r *resolver) askAll(ctx context.Context, id uint64) error {
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	for running := make(chan struct{}, maxLookups); ; {
		running <- struct{}{}
		go func(id uint64) {
			if err := r.ask(ctx, id); err != nil {
				fail(err)
			}
			<-running
		}(id)
		select {
		case id = <-r.queue:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

func (r *resolver) ask(ctx context.Context, id uint64) error {
	ctx, cancel := context.WithTimeout(ctx, lookupWait+lookupMargin)
	defer cancel()
	end := time.Now().Add(lookupWait)
	found, err := r.server.lookupUntil(ctx, CgroupID(id), end)
	isNotFound, isFinal := errors.Is(err, ErrNotFound), time.Now().Before(end)
	r.update(func() {
		q := r.answers[id]
		q.isQueued = false
		switch {
		case err == nil:
			q.origin, q.match.Pod = OriginPod, found.Pod
			if found.ContainerID != "" {
				q.match.Container = &Container{ID: found.ContainerID, PodUID: found.Pod.UID, Name: found.ContainerName}
			}
		case isNotFound && isFinal && !strings.HasPrefix(serverMessage(err), unknownCgroup):
			q.origin = OriginHost
		case isNotFound:
			q.pause = min(max(2*q.pause, firstRepeat), lastRepeat)
			if q.repeat = time.Now().Add(q.pause); isFinal {
				q.missed = time.Time{}
			}
		}
	})
	if err == nil || isNotFound {
		return nil
	}
	return fmt.Errorf("looking up the cgroup %d: %w", id, err)
}

func (r *resolver) update(change func()) {
	r.mutex.Lock()
	defer r.mutex.Unlock()
	change()
	r.changed.notify()
}

// serverMessage returns the message of the gRPC status that an error wraps.
func serverMessage(err error) string {
	var wrapped interface{ GRPCStatus() *status.Status }
	if !errors.As(err, &wrapped) {
		return ""
	}
	return wrapped.GRPCStatus().Message()
}

// A broadcast wakes all goroutines that wait for a change.
type broadcast struct {
	// Guards waiting, which is nil while nobody waits.
	mutex   sync.Mutex
	waiting chan struct{}
}

// next returns a channel that the next change closes.
func (b *broadcast) next() <-chan struct{} {
	b.mutex.Lock()
	defer b.mutex.Unlock()
	if b.waiting == nil {
		b.waiting = make(chan struct{})
	}
	return b.waiting
}

func (b *broadcast) notify() {
	b.mutex.Lock()
	defer b.mutex.Unlock()
	if b.waiting != nil {
		close(b.waiting)
		b.waiting = nil
	}
}
