package podsapi

import (
	"context"
	"errors"
	"fmt"
	"time"
)

// ErrUnknownCgroup means that it is not known whether a cgroup belongs to a pod. See [OriginUnknown].
var ErrUnknownCgroup = errors.New("the cgroup is not known")

// An Origin says where an event comes from.
type Origin int

const (
	// OriginUnknown means that the server has not answered yet, or cannot know: the cgroup may have been removed before
	// the server saw it. Do not count such an event as one of the host.
	OriginUnknown Origin = iota
	// OriginPod means that the cgroup belongs to a pod of this node.
	OriginPod
	// OriginHost means that the server has seen the cgroup outside of all pods that the agent may see.
	OriginHost
)

const (
	// The longest time that Resolve takes.
	resolveTime = 2 * time.Second
	// How long Resolve waits while lookups fail. The stream of containers can still bring the cgroup.
	streamDelay = 100 * time.Millisecond
	// How long after its appearance a container can be expected to get its name.
	nameDelay = time.Second
	// How often a waiting event is checked again although no container has changed. Its pod may have arrived.
	recheckInterval = 50 * time.Millisecond
)

// Origin finds the container of an event by its cgroup ID, and never blocks. If the cache lacks the cgroup, Origin asks the
// server in the background, and a later call has the answer. An [EventQueue] holds events for that time.
//
// The first events of a new container can come before its name.
func (c *ContainerCache) Origin(cgroupID uint64) (ContainerMatch, Origin) {
	a := c.answerFor(cgroupID)
	return a.match, a.origin
}

func (c *ContainerCache) answerFor(cgroupID uint64) answer {
	if m, ok := c.ByCgroupID(cgroupID); ok {
		return answer{match: m, origin: OriginPod}
	}
	if c.resolver == nil {
		return answer{origin: OriginHost}
	}
	a := c.resolver.answerFor(cgroupID)
	if a.match.Container != nil {
		// The stream can lack a cgroup below a container, and still have the container.
		if m, ok := c.ByID(a.match.Container.ID); ok {
			a.match = m
		}
	}
	return a
}

// Resolve is like [ContainerCache.Origin], but waits for the answer, and for the name of a new container. It returns false for
// a cgroup of the host. If the cgroup stays unknown, the error wraps [ErrUnknownCgroup].
//
// It returns within two seconds, whatever the server does, and waits only once for each cgroup. The events behind this one
// wait, too, so a tracer prefers an [EventQueue].
func (c *ContainerCache) Resolve(ctx context.Context, cgroupID uint64) (ContainerMatch, bool, error) {
	if m, ok := c.ByCgroupID(cgroupID); m.isNamed() || c.resolver == nil {
		return m, ok, nil
	}
	for start := time.Now(); ; {
		changed := c.changed.next()
		a := c.answerFor(cgroupID)
		wait := min(resolveTime-time.Since(start), time.Until(c.expectedUntil(a)))
		if wait > 0 && ctx.Err() == nil {
			waitForChange(ctx, changed, wait)
		} else if a.origin != OriginUnknown {
			return a.match, a.origin == OriginPod, nil
		} else if cause := errors.Join(ctx.Err(), a.failure); cause != nil {
			return ContainerMatch{}, false, fmt.Errorf("%w: %w", ErrUnknownCgroup, cause)
		} else {
			return ContainerMatch{}, false, ErrUnknownCgroup
		}
	}
}

// expectedUntil returns until when a better answer is likely to come.
func (c *ContainerCache) expectedUntil(a answer) time.Time {
	switch {
	case a.origin == OriginUnknown && a.failure != nil:
		return a.missed.Add(streamDelay)
	case a.origin == OriginUnknown:
		return a.missed.Add(resolveTime)
	case a.match.Container == nil || a.match.isNamed():
		return time.Time{}
	}
	c.mutex.RLock()
	defer c.mutex.RUnlock()
	if own := c.store.find(a.match.Container.ID); own != nil && !own.Removed && !c.store.mayBeSandbox(own) {
		return own.appeared.Add(nameDelay)
	}
	return time.Time{}
}

func (m ContainerMatch) isNamed() bool {
	return m.Container != nil && (m.Container.Name != "" || m.Container.Sandbox)
}

func waitForChange(ctx context.Context, changed <-chan struct{}, limit time.Duration) {
	select {
	case <-changed:
	case <-time.After(min(limit, recheckInterval)):
	case <-ctx.Done():
	}
}
