package podsapi

import (
	"cmp"
	"context"
	"slices"
)

// A ContainerHandler receives the changes of a [ContainerCache]. Each function can be nil. They may read the cache, which
// can be ahead of them, and must not change the containers.
type ContainerHandler struct {
	_ struct{}
	// OnUpdate gets a container that is new to the handler, or has changed.
	OnUpdate func(container *Container)
	// OnRemove gets the last state of a container that OnUpdate has got.
	OnRemove func(container *Container)
}

// Handle is like [Cache.Handle]: it calls OnUpdate for each container, and then the handler's function for each change.
// A slow handler skips states that are over, and containers that have come and gone in the meantime.
//
// Each running container has its PID, for agents that enter its namespaces.
func (c *ContainerCache) Handle(ctx context.Context, handler ContainerHandler) error {
	q := &containerQueue{waiting: map[string]*Container{}, known: map[string]bool{}, filled: make(chan struct{}, 1)}
	c.update(func() {
		for _, container := range c.store.list() {
			q.push(container)
		}
		c.store.queues[q] = struct{}{}
	})
	defer c.update(func() { delete(c.store.queues, q) })

	for ctx.Err() == nil {
		c.mutex.Lock()
		changes, health := q.take(), c.health
		c.mutex.Unlock()
		for _, container := range changes {
			if container.Removed && handler.OnRemove != nil {
				handler.OnRemove(container)
			} else if !container.Removed && handler.OnUpdate != nil {
				handler.OnUpdate(container)
			}
		}
		if health.endsHandlers() {
			return health.problem
		}
		select {
		case <-q.filled:
		case <-health.replaced:
		case <-ctx.Done():
		}
	}
	return ctx.Err()
}

// A containerQueue has the newest state of each container that has changed for one handler. The cache's mutex guards it.
type containerQueue struct {
	waiting map[string]*Container
	// The containers that the handler has got, until their removal.
	known map[string]bool
	// The watch wakes the handler with this.
	filled chan struct{}
}

func (q *containerQueue) push(c *Container) {
	if c.Removed && !q.known[c.ID] {
		delete(q.waiting, c.ID)
		return
	}
	q.waiting[c.ID] = c
	select {
	case q.filled <- struct{}{}:
	default:
	}
}

// take returns all changes. Those without a process come first, because another container can have their keys by now.
func (q *containerQueue) take() (changes []*Container) {
	for id, c := range q.waiting {
		changes = append(changes, c)
		if q.known[id] = true; c.Removed {
			delete(q.known, id)
		}
	}
	clear(q.waiting)
	slices.SortFunc(changes, func(a, b *Container) int { return cmp.Or(cmp.Compare(a.PID, b.PID), cmp.Compare(a.ID, b.ID)) })
	return changes
}
