package podsapi

import (
	"context"
	"sync"
	"time"
)

const (
	// How long after the first event of an unknown cgroup its events are held. That outlasts a restart of the server.
	holdTime = 5 * time.Second
	maxHeld  = 16384
)

// An EventQueue passes each event of a tracer to a handler, with its origin. It is safe for concurrent use.
//
// An event of a known cgroup goes to the handler at once. The queue holds the others until their cgroup is known, but at most
// 16,384 events, and for five seconds. After that, the handler gets them with [OriginUnknown]. The events of one cgroup stay
// in order.
type EventQueue[E any] struct {
	cache   *ContainerCache
	handler func(event E, found ContainerMatch, origin Origin)
	// Wakes the queue's goroutine when the first event is held.
	filled chan struct{}
	// Guards the other fields, and is held while the handler runs. Push and that goroutine take it.
	mutex    sync.Mutex
	held     map[uint64]*heldEvents[E]
	count    int
	hasEnded bool
}

type heldEvents[E any] struct {
	events []E
	until  time.Time
}

// NewEventQueue creates a queue that holds events until ctx ends. The handler gets one event at a time, from
// [EventQueue.Push] or from another goroutine. It must not call Push or Drain.
func NewEventQueue[E any](ctx context.Context, cache *ContainerCache, handler func(event E, found ContainerMatch, origin Origin)) *EventQueue[E] {
	q := &EventQueue[E]{cache: cache, handler: handler, filled: make(chan struct{}, 1), held: map[uint64]*heldEvents[E]{}}
	go q.run(ctx)
	return q
}

// Push adds an event with its cgroup ID. It waits only for the handler, and never for the server. The queue may keep the
// event, so do not reuse its memory.
func (q *EventQueue[E]) Push(cgroupID uint64, event E) {
	q.mutex.Lock()
	defer q.mutex.Unlock()
	a := q.cache.answerFor(cgroupID)
	if a.origin != OriginUnknown || q.hasEnded || time.Since(a.missed) >= holdTime {
		q.release(cgroupID, a)
		q.handler(event, a.match, a.origin)
		return
	}
	if q.held[cgroupID] == nil {
		q.held[cgroupID] = &heldEvents[E]{until: a.missed.Add(holdTime)}
	}
	q.held[cgroupID].events, q.count = append(q.held[cgroupID].events, event), q.count+1
	if q.count > maxHeld {
		q.release(q.busiest(), answer{})
	}
	select {
	case q.filled <- struct{}{}:
	default:
	}
}

// Drain returns when the handler has had all events. Call it after the last Push, and before the cache ends. It waits for
// the origins of the held events, for five seconds at most. Once ctx has ended, the handler gets the rest at once.
func (q *EventQueue[E]) Drain(ctx context.Context) {
	for {
		changed := q.cache.changed.next()
		if !q.releaseDue(ctx.Err() != nil) {
			return
		}
		waitForChange(ctx, changed, holdTime)
	}
}

// busiest returns the cgroup with the most events, which must not crowd out the others.
func (q *EventQueue[E]) busiest() (busiest uint64) {
	most := 0
	for id, held := range q.held {
		if len(held.events) > most {
			busiest, most = id, len(held.events)
		}
	}
	return busiest
}

func (q *EventQueue[E]) release(cgroupID uint64, a answer) {
	held := q.held[cgroupID]
	if held == nil {
		return
	}
	delete(q.held, cgroupID)
	q.count -= len(held.events)
	for _, event := range held.events {
		q.handler(event, a.match, a.origin)
	}
}

func (q *EventQueue[E]) run(ctx context.Context) {
	for {
		changed, hasEnded := q.cache.changed.next(), ctx.Err() != nil
		if q.releaseDue(hasEnded) {
			waitForChange(ctx, changed, holdTime)
		} else if hasEnded {
			return
		} else {
			select {
			case <-q.filled:
			case <-ctx.Done():
			}
		}
	}
}

// releaseDue passes on the events that need not wait any longer. It reports whether others are left.
func (q *EventQueue[E]) releaseDue(hasEnded bool) bool {
	q.mutex.Lock()
	defer q.mutex.Unlock()
	q.hasEnded = q.hasEnded || hasEnded
	for id, held := range q.held {
		if a := q.cache.answerFor(id); a.missed.IsZero() || a.origin != OriginUnknown || q.hasEnded || !time.Now().Before(held.until) {
			q.release(id, a)
		}
	}
	return len(q.held) > 0
}
