//go:build go1.26

package podsapi

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/anypb"
)

// The states of a modelServer.
const (
	working = iota
	hanging
	restarting
	refusing
)

// The kind of a cgroup in the model is its ID modulo their number.
const (
	streamed = iota
	// The stream lacks it, as one below a busy container.
	onlyLookedUp
	// It belongs to a pod, but an incomplete scan has left it out.
	leftOut
	ofHost
	kinds
)

type modelServer struct {
	state, calls, rejected atomic.Int64
}

func (s *modelServer) begin(ctx context.Context) error {
	s.calls.Add(1)
	for s.state.Load() == hanging && ctx.Err() == nil {
		sleep(ctx, 10*time.Millisecond)
	}
	if s.state.Load() == restarting {
		return status.Error(codes.Unavailable, "no server")
	}
	return ctx.Err()
}

func (s *modelServer) WhoAmI(ctx context.Context) (Identity, error) {
	if err := s.begin(ctx); err != nil || s.state.Load() != refusing {
		return Identity{Rule: "uid=0,methods=watch+lookup"}, err
	}
	return Identity{Rule: "uid=0,methods=list+watch,namespaces=lookup"}, nil
}

func (s *modelServer) lookupUntil(ctx context.Context, key Key, end time.Time) (Match, error) {
	var id uint64
	if err := errors.Join(s.begin(ctx), fields{6: &id}.decode([]byte(key.field))); err != nil {
		return Match{}, err
	}
	notFound := func(message string) (Match, error) {
		return Match{}, fmt.Errorf("%w: %w", ErrNotFound, status.Error(codes.NotFound, message))
	}
	switch {
	case s.state.Load() == refusing:
		s.rejected.Add(1)
		return Match{}, status.Error(codes.PermissionDenied, "no rule")
	case id%kinds == ofHost:
		return notFound("no pod has a cgroup with the ID")
	case id%kinds != leftOut:
		return Match{Pod: podWithUID("p"), ContainerID: fmt.Sprint(id), ContainerName: fmt.Sprint(id)}, nil
	case id/kinds%2 == 0:
		sleep(ctx, time.Until(end))
	}
	return notFound("unknown cgroup")
}

func startModel(t *testing.T, log *strings.Builder) (*ContainerCache, *FakeContainerWriter, *modelServer) {
	pods, _ := NewFakeCache(podWithUID("p"))
	c, writer := NewFakeContainerCache(pods)
	server := &modelServer{}
	c.resolver = newResolver(server, &c.changed)
	go c.resolver.run(t.Context(), slog.New(slog.NewTextHandler(log, nil)))
	return c, writer, server
}

type modelEvent struct {
	cgroup uint64
	at     time.Time
	// Whether the server has worked for so long that no backoff is left, and goes on working.
	isCalm bool
}

func (e modelEvent) check(t *testing.T, found ContainerMatch, origin Origin, limit time.Duration) {
	expected := [kinds]Origin{OriginPod, OriginPod, OriginUnknown, OriginHost}[e.cgroup%kinds]
	if origin != expected && (e.isCalm || origin != OriginUnknown) {
		t.Errorf("%+v has the origin %d instead of %d", e, origin, expected)
	}
	if (origin == OriginPod && named(found, true) != fmt.Sprint("p/", e.cgroup)) || time.Since(e.at) > limit {
		t.Errorf("%+v has got %+v after %v", e, found, time.Since(e.at))
	}
}

func TestModelOfEventsHasNoWrongOriginAndNoStall(t *testing.T) {
	for seed := range uint64(4) {
		synctest.Test(t, func(t *testing.T) {
			random := rand.New(rand.NewPCG(seed, 0))
			c, writer, server := startModel(t, &strings.Builder{})
			var waiting atomic.Int64
			last := map[uint64]time.Time{}
			queue := NewEventQueue(t.Context(), c, func(e modelEvent, found ContainerMatch, origin Origin) {
				e.check(t, found, origin, holdTime+recheckInterval)
				equal(t, e.at.Before(last[e.cgroup]), false)
				last[e.cgroup] = e.at
				waiting.Add(-1)
			})
			var newest uint64
			play := func(length time.Duration, isCalm bool) {
				first := newest + 1
				for end := time.Now().Add(length); time.Now().Before(end); time.Sleep(time.Duration(random.IntN(200)) * time.Millisecond) {
					newest++
					if id := newest; id%kinds == streamed && server.state.Load()%refusing == working {
						time.AfterFunc(time.Duration(random.IntN(50))*time.Millisecond, func() {
							writer.Put(Container{ID: fmt.Sprint(id), Name: fmt.Sprint(id), PodUID: "p", CgroupIDs: []uint64{id}})
						})
					}
					for _, cgroup := range []uint64{newest, max(first, newest-min(newest, random.Uint64N(50)))} {
						e := modelEvent{cgroup, time.Now(), isCalm}
						_, isKnown := c.ByCgroupID(cgroup)
						before := waiting.Add(1)
						queue.Push(cgroup, e)
						equal(t, !isKnown || waiting.Load() < before, true)
						equal(t, time.Since(e.at), 0)
						go func() {
							found, ok, err := c.Resolve(context.Background(), cgroup)
							origin := map[bool]Origin{true: OriginPod, false: OriginHost}[ok]
							if errors.Is(err, ErrUnknownCgroup) {
								origin = OriginUnknown
							}
							e.check(t, found, origin, resolveTime)
						}()
					}
				}
				time.Sleep(holdTime + time.Second)
				equal(t, waiting.Load(), 0)
			}
			for _, fault := range random.Perm(3) {
				play(10*time.Second, true)
				server.state.Store(int64(hanging + fault))
				play(5*time.Second, false)
				calls := server.calls.Load()
				play(30*time.Second, false)
				if calls = server.calls.Load() - calls; calls > 36 {
					t.Errorf("seed %d: %d calls in 36 s of the fault %d", seed, calls, hanging+fault)
				}
				server.state.Store(working)
				play(3*retryAfterRefusal, false)
			}
			play(10*time.Second, true)
		})
	}
}

func TestRuleWithoutLookupIsNamedOnceAndCausesNoRejectedCall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log strings.Builder
		c, _, server := startModel(t, &log)
		server.state.Store(refusing)
		for id := range uint64(1000) {
			_, _, err := c.Resolve(t.Context(), id)
			equal(t, errors.Is(err, ErrUnknownCgroup) && IsRefusal(err), true)
		}
		synctest.Wait()
		equal(t, strings.Count(log.String(), "lacks the method lookup"), 1)
		equal(t, server.rejected.Load(), 0)
	})
}

func TestResolveWaitsForTheNameOfAContainerAndNotForThatOfASandbox(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, writer, _ := startModel(t, &strings.Builder{})
		for id, expected := range []time.Duration{0, 30 * time.Millisecond, nameDelay} {
			container, start := Container{ID: fmt.Sprint(id), PodUID: "p", CgroupIDs: []uint64{uint64(id)}}, time.Now()
			writer.Put(container)
			if container.Name = "main"; id == 1 {
				time.AfterFunc(expected, func() { writer.Put(container) })
			}
			for range 2 {
				_, ok, _ := c.Resolve(t.Context(), uint64(id))
				equal(t, ok && time.Since(start) == expected, true)
			}
		}
	})
}

func TestFloodOfOneCgroupDoesNotCrowdOutTheEventsOfOthers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, writer, server := startModel(t, &strings.Builder{})
		server.state.Store(hanging)
		origins := map[uint64]Origin{}
		queue := NewEventQueue(t.Context(), c, func(id uint64, _ ContainerMatch, origin Origin) { origins[id] = origin })
		queue.Push(1, 1)
		for range 3 * maxHeld {
			queue.Push(2, 2)
			equal(t, queue.count <= maxHeld, true)
		}
		writer.Put(Container{ID: "a", PodUID: "p", CgroupIDs: []uint64{1}})
		synctest.Wait()
		equal(t, origins[1], OriginPod)
	})
}

func TestDrainWaitsForOriginsAndLosesNoEvent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, writer, server := startModel(t, &strings.Builder{})
		server.state.Store(hanging)
		var origins []Origin
		queue := NewEventQueue(t.Context(), c, func(_ int, _ ContainerMatch, origin Origin) { origins = append(origins, origin) })
		start := time.Now()
		queue.Push(1, 0)
		queue.Push(2, 0)
		time.AfterFunc(time.Second, func() { writer.Put(Container{ID: "a", PodUID: "p", CgroupIDs: []uint64{1}}) })
		queue.Drain(t.Context())
		equal(t, fmt.Sprint(origins), fmt.Sprint([]Origin{OriginPod, OriginUnknown}))
		equal(t, time.Since(start) <= holdTime+recheckInterval, true)
	})
}

func TestGoroutinesTakeTurnsAtTheRateLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const goroutines, each, interval = 400, 4, 50 * time.Millisecond
		var mutex sync.Mutex
		start, next, rejected := time.Now(), time.Now(), 0
		call := func() error {
			mutex.Lock()
			defer mutex.Unlock()
			if delay := time.Until(next); delay > 0 {
				rejected++
				limited := status.New(codes.ResourceExhausted, "rejected by rate limit").Proto()
				limited.Details = []*anypb.Any{{TypeUrl: "type.googleapis.com/google.rpc.RetryInfo", Value: []byte(textField(1, integerField(2, uint64(delay))))}}
				return status.ErrorProto(limited)
			}
			next = time.Now().Add(interval)
			return nil
		}
		p := pacer{line: make(chan struct{}, 1)}
		var all sync.WaitGroup
		for range goroutines {
			all.Go(func() {
				for range each {
					equal(t, p.do(t.Context(), call), nil)
				}
			})
		}
		all.Wait()
		equal(t, rejected <= goroutines && time.Since(start) <= goroutines*each*interval, true)
		time.Sleep(time.Second)
		equal(t, p.takeTurn() < 0 && p.interval == 0, true)
	})
}
