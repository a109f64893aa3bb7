package podsapi

import (
	"container/list"
	"context"
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
)

// A Handler receives the changes of a [Cache]. Each function can be nil. They may read the cache, which can be ahead of
// them, and must not change the pods.
//
// Key pods by UID, not by name. A pod that was deleted by force stays until its containers have ended, so OnAdd can get
// the next pod of that name before OnDelete gets the old one.
type Handler struct {
	// OnAdd gets a pod that is new to the handler. A handler without it counts each addition as received, so it gets the
	// updates and the deletion of every pod.
	OnAdd func(pod *corev1.Pod)
	// OnUpdate gets the state that the handler has got last, and the new one.
	OnUpdate func(old, pod *corev1.Pod)
	// OnDelete gets the last state of a pod that has left the node, or no longer matches the label selector.
	OnDelete func(pod *corev1.Pod)
}

// Handle calls OnAdd for each pod, and then the handler's function for each change, all in the calling goroutine. It
// returns only with an error: when ctx or the cache has ended, or after a refusal before the first sync. Several handlers
// can run at once.
//
// A slow handler delays nobody else, and holds at most one change for each pod. So it skips states that are over, and
// pods that have come and gone in the meantime. [Watch] has every event.
//
// Of the changes that wait for a handler, those that release a pod IP come first, in their own order. One change can release
// an IP and take another, so remove an IP from a table only if that pod still holds it there. See [HeldIPs].
//
// With [Options.Namespaces], a handler gets a new pod after its namespace. The pod waits for at most a second, and not while
// the namespaces are stale. It delays no other pod. If it is deleted meanwhile, the handler gets both events. If its
// namespace comes later, the handler gets an update in which only the resource version differs.
//
// After a refusal, the cache tries again within 30 seconds. To start once the agent is admitted, call Handle again after a
// pause. Once the cache has had its pods, Handle waits through a refusal, so that the handler misses no deletion.
// [Cache.Stale] has the reason meanwhile.
func (c *Cache) Handle(ctx context.Context, handler Handler) error {
	return c.HandleWithSync(ctx, handler, nil)
}

// HandleWithSync is like [Cache.Handle], and calls onSync once, when the handler has had all initial pods. These are the
// pods that the cache has now, or else those of its first sync. In onSync, an agent can remove what it has stored about
// any other pod. While an initial pod waits for its namespace, changes of other pods can come before onSync.
func (c *Cache) HandleWithSync(ctx context.Context, handler Handler, onSync func()) error {
	q := &queue{waiting: map[types.UID]place{}, filled: make(chan struct{}, 1), skipsAdditions: handler.OnAdd == nil}
	c.update(func(s *store) {
		for _, pod := range s.pods() {
			if !s.waiting.has(pod.UID) {
				q.push(change{pod: pod})
			}
		}
		if s.synced {
			s.waiting.endInitialPods(q)
		}
		s.queues[q] = struct{}{}
	})
	defer c.update(func(s *store) { delete(s.queues, q) })

	for ctx.Err() == nil {
		c.mutex.Lock()
		next, ok := q.pop()
		health := c.health
		c.mutex.Unlock()
		switch {
		case ok && next.pod == nil:
			if onSync != nil {
				onSync()
			}
		case ok:
			handler.call(next)
		case health.endsHandlers():
			return health.problem
		default:
			select {
			case <-q.filled:
			case <-health.replaced:
			case <-ctx.Done():
			}
		}
	}
	return ctx.Err()
}

func (h Handler) call(c change) {
	if c.old == nil && h.OnAdd != nil {
		h.OnAdd(c.pod)
	}
	if c.old != nil && !c.deleted && h.OnUpdate != nil {
		h.OnUpdate(c.old, c.pod)
	}
	if c.deleted && h.OnDelete != nil {
		h.OnDelete(c.pod)
	}
}

// A change leads from the state that a handler knows to the newest one. old is nil if it does not know the pod. The
// zero value marks the end of the initial pods.
type change struct {
	old, pod *corev1.Pod
	deleted  bool
	// Whether the pod was deleted while it waited for its namespace. The handler then gets the addition, too.
	endedWait bool
}

// releasesAddress reports whether the handler learns from the change that a pod no longer has an address.
func (c change) releasesAddress() bool {
	known := c.old
	if known == nil && c.deleted {
		known = c.pod
	}
	if known == nil || !holdsAddresses(known) {
		return false
	}
	hasReleasedAll := c.deleted || !holdsAddresses(c.pod)
	return slices.ContainsFunc(known.Status.PodIPs, func(ip corev1.PodIP) bool {
		return hasReleasedAll || !slices.Contains(c.pod.Status.PodIPs, ip)
	})
}

// A queue has the changes that wait for one handler. The cache's mutex guards it.
type queue struct {
	// The changes that release an address come first, because the next pod can have it already. They are in the order of each
	// pod's first release, and the others in the order of each pod's first change.
	releases, others list.List
	waiting          map[types.UID]place
	// The watch wakes the handler with this.
	filled chan struct{}
	// Whether each addition counts as received at once.
	skipsAdditions bool
	// The number of the last initial pod that waits for its namespace. It is 0 unless their end waits for it.
	lastWaitingInitial int
}

// A place is where a change waits in a queue.
type place struct {
	list    *list.List
	element *list.Element
}

func (q *queue) push(c change) {
	own, isWaiting := q.waiting[c.pod.UID]
	if isWaiting {
		earlier := own.element.Value.(change)
		c.old, c.endedWait = earlier.old, c.endedWait || earlier.endedWait
	}
	switch {
	case !isWaiting && q.skipsAdditions && c.old == nil && !c.deleted:
		return
	case c.old == nil && c.deleted && !c.endedWait:
		q.remove(c.pod.UID)
	case own.list != &q.releases && c.releasesAddress():
		q.remove(c.pod.UID)
		q.waiting[c.pod.UID] = place{&q.releases, q.releases.PushBack(c)}
	case isWaiting:
		own.element.Value = c
	default:
		q.waiting[c.pod.UID] = place{&q.others, q.others.PushBack(c)}
	}
	q.wake()
}

func (q *queue) endInitialPods() {
	q.lastWaitingInitial = 0
	q.others.PushBack(change{})
	q.wake()
}

func (q *queue) wake() {
	select {
	case q.filled <- struct{}{}:
	default:
	}
}

func (q *queue) pop() (change, bool) {
	next := &q.releases
	if next.Len() == 0 {
		next = &q.others
	}
	if next.Len() == 0 {
		return change{}, false
	}
	c := next.Remove(next.Front()).(change)
	if c.pod != nil {
		delete(q.waiting, c.pod.UID)
	}
	return c, true
}

func (q *queue) remove(pod types.UID) {
	if own, isWaiting := q.waiting[pod]; isWaiting {
		own.list.Remove(own.element)
		delete(q.waiting, pod)
	}
}
