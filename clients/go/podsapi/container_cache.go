package podsapi

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"k8s.io/apimachinery/pkg/types"
)

// ErrNoContainers means that the server is the kubelet, or an earlier release of pods-api.
var ErrNoContainers = status.Error(codes.Unimplemented,
	"the server is the kubelet or an older pods-api, and has no stream of containers; install pods-api 0.5.0 or later")

// A ContainerCache finds containers and their pods by the keys that the kernel has. It is safe for concurrent use, and
// the methods that begin with By allocate nothing.
//
// A cgroup ID and a container ID are found for at least a minute after the container's removal. The kernel reuses the inodes of
// namespaces, so these are found only while the container's first process runs, and not while the cache is stale.
//
// A removed container is found only while the cache still has its pod. If a process leaves its namespace, the server
// notices that within 30 seconds, or within two for a privileged container.
type ContainerCache struct {
	pods *Cache
	// It is nil in a fake cache.
	resolver *resolver
	// Notifies waiting events of new containers and answers.
	changed broadcast
	// Guards the other fields. The watch writes them, and handlers take changes from their queues.
	mutex  sync.RWMutex
	store  containerStore
	health health
}

// StartContainerCache starts a cache, which follows the server until ctx ends. The fields of the options are those of
// the pods. It is empty at first: see [ContainerCache.WaitForSync].
func StartContainerCache(ctx context.Context, options Options) *ContainerCache {
	c := newContainerCache(StartCache(ctx, options))
	client, err := NewClient(options)
	if err != nil {
		c.setHealth(err, true)
		return c
	}
	logger := cmp.Or(options.Logger, slog.Default())
	c.resolver = newResolver(client, &c.changed)
	go c.resolver.run(ctx, logger)
	go func() {
		defer client.Close()
		c.follow(ctx, client.sockets, logger)
	}()
	return c
}

func newContainerCache(pods *Cache) *ContainerCache {
	return &ContainerCache{
		pods: pods, store: newContainerStore(),
		health: health{problem: errors.New("the server has not sent all containers yet"), replaced: make(chan struct{})},
	}
}

// Pods returns the cache of pods that this one uses.
func (c *ContainerCache) Pods() *Cache { return c.pods }

// WaitForSync is like [Cache.WaitForSync], for the containers and the pods. The error can wrap [ErrNoContainers].
func (c *ContainerCache) WaitForSync(ctx context.Context) error {
	if err := waitUntilHealthy(ctx, c.currentHealth); err != nil {
		return err
	}
	return c.pods.WaitForSync(ctx)
}

// Stale is like [Cache.Stale], for the containers and the pods.
func (c *ContainerCache) Stale() error { return errors.Join(c.currentHealth().problem, c.pods.Stale()) }

// List returns the containers and sandboxes in the order of their IDs, without removed ones. Do not change them.
func (c *ContainerCache) List() []*Container {
	c.mutex.RLock()
	defer c.mutex.RUnlock()
	return c.store.list()
}

// ContainersOf is like [ContainerCache.List], for one pod.
func (c *ContainerCache) ContainersOf(pod types.UID) []*Container {
	c.mutex.RLock()
	defer c.mutex.RUnlock()
	return sortedByID(appendContainers(nil, c.store.pods[pod]))
}

// ByCgroupID finds a container by a result of bpf_get_current_cgroup_id. An event can arrive before its container, so a
// tracer uses an [EventQueue] instead.
func (c *ContainerCache) ByCgroupID(id uint64) (ContainerMatch, bool) {
	c.mutex.RLock()
	defer c.mutex.RUnlock()
	return c.match(c.store.cgroups[id], false)
}

// ByID finds a container by its ID, or by at least the first 12 digits. It accepts a scheme such as "containerd://".
func (c *ContainerCache) ByID(id string) (ContainerMatch, bool) {
	c.mutex.RLock()
	defer c.mutex.RUnlock()
	return c.match(c.store.find(withoutScheme(id)), false)
}

// ByMountNamespace finds a container by the inode number of its mount namespace.
//
// The key describes the present. A short container mostly never gets it, and the kernel reuses an inode at once, so an event
// that is read late can find a wrong pod. Prefer the cgroup ID.
func (c *ContainerCache) ByMountNamespace(inode uint64) (ContainerMatch, bool) {
	return c.byNamespace(namespaceKey{mountNamespace, inode})
}

// ByNetworkNamespace finds a pod by the inode number of its network namespace. That of the node finds nothing.
//
// The key describes the present. A short container mostly never gets it, and the kernel reuses an inode at once, so an event
// that is read late can find a wrong pod. Prefer the pod IP: see [Cache.ByIP].
func (c *ContainerCache) ByNetworkNamespace(inode uint64) (ContainerMatch, bool) {
	return c.byNamespace(namespaceKey{networkNamespace, inode})
}

// ByPIDNamespace finds a container by the inode number of its PID namespace, or only the pod if containers can share it.
// That of the node finds nothing.
//
// The key describes the present. A short container mostly never gets it, and the kernel reuses an inode at once, so an event
// that is read late can find a wrong pod. Prefer the cgroup ID.
func (c *ContainerCache) ByPIDNamespace(inode uint64) (ContainerMatch, bool) {
	return c.byNamespace(namespaceKey{pidNamespace, inode})
}

func (c *ContainerCache) byNamespace(key namespaceKey) (ContainerMatch, bool) {
	c.mutex.RLock()
	defer c.mutex.RUnlock()
	if c.health.problem != nil {
		return ContainerMatch{}, false
	}
	return c.match(c.store.byNamespace(key))
}

func (c *ContainerCache) match(own *slot, onlyPod bool) (ContainerMatch, bool) {
	if own == nil {
		return ContainerMatch{}, false
	}
	found, ok := c.pods.ByUID(own.PodUID)
	if !ok || onlyPod {
		return ContainerMatch{Pod: found.Pod}, ok
	}
	return ContainerMatch{Pod: found.Pod, Container: own.Container}, true
}

// follow makes one call after the other until ctx ends.
func (c *ContainerCache) follow(ctx context.Context, sockets *sockets, logger *slog.Logger) {
	call := streamCall{method: "/podsapi.v1.Containers/Watch", what: "the containers", unimplemented: ErrNoContainers}
	call.repeat(ctx, sockets, c.read, func(err error) {
		logStale(logger, "the cache of containers is stale", c.currentHealth().problem, err)
		c.setHealth(err, IsRefusal(err))
	})
	c.setHealth(fmt.Errorf("the cache has ended: %w", ctx.Err()), true)
}

// read follows one call to its end.
func (c *ContainerCache) read(stream grpc.ClientStream) error {
	// It is nil after the sync.
	initial := map[string]*Container{}
	for {
		var message []byte
		if err := stream.RecvMsg(&message); err != nil {
			return err
		}
		switch kind, container, err := decodeContainerEvent(message); {
		case err != nil:
			return err
		case kind == containersSynced:
			c.sync(initial)
			initial = nil
		case kind != containerUpdated && kind != containerRemoved:
		case initial != nil:
			initial[container.ID] = container
		default:
			c.update(func() { c.store.put(container) })
		}
	}
}

// sync replaces all containers, and makes the cache current in the same step.
func (c *ContainerCache) sync(containers map[string]*Container) {
	c.update(func() {
		c.store.replace(containers)
		c.health.set(nil, false)
	})
}

func (c *ContainerCache) update(change func()) {
	c.mutex.Lock()
	defer c.mutex.Unlock()
	change()
	c.changed.notify()
}

func (c *ContainerCache) currentHealth() health {
	c.mutex.RLock()
	defer c.mutex.RUnlock()
	return c.health
}

func (c *ContainerCache) setHealth(problem error, lasts bool) {
	c.update(func() { c.health.set(problem, lasts) })
}
