package podsapi

import (
	"context"
	"errors"
	"sync"
	"time"
)

const (
	// How long the server may wait for the pod of a new cgroup. If it finds none earlier, that is final.
	resolveWait = 2 * time.Second
	// How long an answer is remembered that can still change.
	answerLifetime = 10 * time.Second
	maxAnswers     = 8192
)

// A resolver asks the server about the cgroups that a cache lacks, once for each.
type resolver struct {
	// It is nil in a fake cache.
	client *Client
	// Guards answers, for the callers of Resolve.
	mutex   sync.Mutex
	answers map[uint64]*answer
}

type answer struct {
	// Closed when the other fields are set.
	done  chan struct{}
	match ContainerMatch
	// Zero if the answer is final.
	expires time.Time
}

// Resolve finds the container of an event by its cgroup ID. It returns false for a cgroup outside of the node's pods.
//
// It reads the cache. If that lacks the cgroup, its pod or the container's name, Resolve asks the server once, which can
// take two seconds. It remembers the answer, so further events of the host need no call either.
func (c *ContainerCache) Resolve(ctx context.Context, cgroupID uint64) (ContainerMatch, bool, error) {
	m, ok := c.ByCgroupID(cgroupID)
	if m.isNamed() || c.resolver.client == nil {
		return m, ok, nil
	}
	answer, err := c.resolver.ask(ctx, cgroupID)
	if m, ok = c.ByCgroupID(cgroupID); m.isNamed() || (ok && !answer.isNamed()) {
		return m, true, nil
	}
	return answer, answer.Pod != nil, err
}

func (m ContainerMatch) isNamed() bool {
	return m.Container != nil && (m.Container.Name != "" || m.Container.Sandbox)
}

func (r *resolver) ask(ctx context.Context, id uint64) (ContainerMatch, error) {
	var expired *answer
	for {
		a, isNew := r.entry(id, expired)
		if isNew {
			err := a.fill(ctx, r.client, id)
			return a.match, err
		}
		select {
		case <-a.done:
		case <-ctx.Done():
			return ContainerMatch{}, ctx.Err()
		}
		if a.expires.IsZero() || time.Now().Before(a.expires) {
			return a.match, nil
		}
		expired = a
	}
}

// entry returns the answer about a cgroup. The caller must fill a new one.
func (r *resolver) entry(id uint64, expired *answer) (a *answer, isNew bool) {
	r.mutex.Lock()
	defer r.mutex.Unlock()
	if a = r.answers[id]; a != nil && a != expired {
		return a, false
	}
	if len(r.answers) >= maxAnswers {
		clear(r.answers)
	}
	a = &answer{done: make(chan struct{})}
	r.answers[id] = a
	return a, true
}

func (a *answer) fill(ctx context.Context, client *Client, id uint64) error {
	defer close(a.done)
	start := time.Now()
	found, err := client.Lookup(ctx, CgroupID(id), resolveWait)
	if err != nil && !errors.Is(err, ErrNotFound) {
		a.expires = start
		return err
	}
	if err == nil || time.Since(start) >= resolveWait {
		a.expires = time.Now().Add(answerLifetime)
	}
	if a.match.Pod = found.Pod; found.ContainerID != "" {
		a.match.Container = &Container{ID: found.ContainerID, PodUID: found.Pod.UID, Name: found.ContainerName}
	}
	return nil
}
