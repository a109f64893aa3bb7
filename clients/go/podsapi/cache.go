package podsapi

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"strings"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
)

// A Cache keeps the pods of the node in memory. It is safe for concurrent use.
//
// While the server is unreachable, the cache keeps its pods, and connects again with a backoff. Then it gets the changes that it
// has missed, or replaces all pods in one step.
//
// The methods that find one object allocate nothing. They also find deleted pods, by default for two minutes: see
// [Options.KeepDeleted].
//
// Each state of a pod has its own resource version, such as "pods-api-17". Compare versions only for equality, and only
// within one process. No API server accepts them, so to change a pod, use a patch. A pod that is unchanged after a
// restart of the server keeps its version.
type Cache struct {
	// Guards the other fields. The watches write them, and handlers take changes from their queues.
	mutex  sync.RWMutex
	store  store
	health health
	// Fires when the next pod has waited long enough for its namespace. It is nil until a pod has waited.
	waitTimer *time.Timer
}

// health says whether a cache is current.
type health struct {
	problem error
	// Whether callers should not wait for the end of the problem.
	lasts bool
	// Whether the cache has ever been without a problem.
	wasCurrent bool
	// Closed when the cache has a newer value.
	replaced chan struct{}
}

// endsHandlers reports whether handlers return the problem. One that has got objects waits through a refusal, because the
// next handler would miss the deletions in between.
func (h health) endsHandlers() bool {
	return h.lasts && !(h.wasCurrent && IsRefusal(h.problem))
}

// StartCache starts a cache, which follows the server until ctx ends. It is empty at first: see [Cache.WaitForSync].
// Start one cache for the whole agent.
func StartCache(ctx context.Context, options Options) *Cache {
	return StartFilteredCache(ctx, options, Selector{})
}

// StartFilteredCache is like [StartCache], but the cache has only the selected pods.
func StartFilteredCache(ctx context.Context, options Options, selector Selector) *Cache {
	c, w := newCache(options), newWatch(options, selector)
	w.mask, w.readsRule = options.cacheMask(), true
	w.withDeleted = c.store.keepDeleted > 0 && c.store.maxDeleted > 0
	go c.follow(ctx, w)
	go c.followObjects(ctx, w.sockets, options, selector, w.logger)
	return c
}

func newCache(options Options) *Cache {
	return &Cache{
		store: store{
			keepDeleted: cmp.Or(options.KeepDeleted, defaultKeepDeleted),
			maxDeleted:  max(cmp.Or(options.MaxDeleted, defaultMaxDeleted), 0),
			objects:     newObjectStore(options),
			waiting:     waitingPods{isEnabled: options.Namespaces},
			queues:      map[*queue]struct{}{},
		},
		health: health{problem: errors.New("the server has not sent all pods yet"), replaced: make(chan struct{})},
	}
}

// WaitForSync waits until the cache is not stale. It fails at once after a refusal, or if the cache has ended. If ctx
// ends first, the error also says why the cache is stale.
//
// If the options ask for namespaces or the Node, it also waits until the server has sent them, or has said why it does
// not. That is no error here, because the pods work without them: see [Cache.MetadataStale].
func (c *Cache) WaitForSync(ctx context.Context) error {
	if err := waitUntilHealthy(ctx, c.currentHealth); err != nil {
		return err
	}
	return waitUntilHealthy(ctx, c.firstAnswer)
}

func waitUntilHealthy(ctx context.Context, current func() health) error {
	for {
		health := current()
		if health.problem == nil || health.lasts {
			return health.problem
		}
		select {
		case <-health.replaced:
		case <-ctx.Done():
			return fmt.Errorf("%w: %w", ctx.Err(), health.problem)
		}
	}
}

// Stale returns nil while the cache follows the server, and otherwise the reason why it does not. A server that hangs
// is noticed within 30 seconds.
func (c *Cache) Stale() error { return c.currentHealth().problem }

// CheckIndex checks that the agent's access rule shows the fields that an index needs. Call it after
// [Cache.WaitForSync]. The error wraps [ErrHiddenFields], and names the missing fields. The index then finds nothing,
// because it could find a wrong pod.
func (c *Cache) CheckIndex(index Index) error {
	c.mutex.RLock()
	defer c.mutex.RUnlock()
	return c.store.hidden.check(index)
}

// List returns the pods of the node in the order of their UIDs, without deleted ones. Do not change the pods.
func (c *Cache) List() []*corev1.Pod {
	c.mutex.RLock()
	defer c.mutex.RUnlock()
	return c.store.pods()
}

// ByUID finds a pod by its UID.
func (c *Cache) ByUID(uid types.UID) (Match, bool) {
	c.mutex.RLock()
	defer c.mutex.RUnlock()
	return c.store.uids[uid].match()
}

// ByName finds a pod by its name. It prefers a pod that is not deleted, and then one that does not terminate.
func (c *Cache) ByName(namespace, name string) (Match, bool) {
	c.mutex.RLock()
	defer c.mutex.RUnlock()
	return c.store.byName(types.NamespacedName{Namespace: namespace, Name: name})
}

// ByContainerID finds a pod and its container by the whole ID, with or without a scheme such as "containerd://". It also
// finds the last 32 former containers that the cache has seen in each pod. A [ContainerCache] also finds sandboxes.
//
// A pod's status has only the last two runs of a container, so the cache knows no earlier ones from before its start.
// For the first 12 digits of an ID, use [ContainerCache.ByID].
func (c *Cache) ByContainerID(id string) (Match, bool) {
	c.mutex.RLock()
	defer c.mutex.RUnlock()
	return c.store.byContainerID(withoutScheme(id))
}

// ByIP finds the pod of a packet, which can be a late one. It prefers the pod that has the address, and of those one that
// does not terminate. If no pod has it, ByIP finds the last one that has released it within a minute. It also answers while
// the cache is stale, so to decide who a caller is, use [Cache.OwnerOfIP].
//
// It finds nothing if the address does not identify one pod. That is always so for pods on the host's network.
func (c *Cache) ByIP(ip netip.Addr) (Match, bool) {
	c.mutex.RLock()
	defer c.mutex.RUnlock()
	return c.store.byIP(canonical(ip))
}

// ByLogPath finds the pod and the container that have written a log. The path is that of a file below /var/log/pods,
// also a rotated one, or of a link in /var/log/containers. These directories can be mounted anywhere. It reads no file.
//
// The match has the ID of the run that has written the file, if the cache has seen that run in the pod's status. There is
// one exception: the kubelet can begin to count a container's logs from zero again, as in a new sandbox. The path of a file
// can then give the ID of another run, and only that of a link gives the right one.
//
// The container ID depends on the form of the path:
//
//   - /var/log/pods/NAMESPACE_POD_UID/CONTAINER/2.log, also rotated, as in 2.log.20270105-131800.gz, gives that of the
//     run with the restart count 2. It is empty if the cache has not seen that run.
//   - /var/log/containers/POD_NAMESPACE_CONTAINER-ID.log gives the one in the file name. If the cache has not seen it,
//     no pod is found.
//   - For such a link whose name the kubelet has cut at 255 bytes, it is empty, unless 12 digits are left. If the name
//     fits several pods, none is found.
func (c *Cache) ByLogPath(path string) (Match, bool) {
	log, ok := parseLogPath(path)
	if !ok {
		return Match{}, false
	}
	c.mutex.RLock()
	defer c.mutex.RUnlock()
	return c.store.byLogPath(log)
}

// follow applies the events of a watch until ctx ends.
func (c *Cache) follow(ctx context.Context, w *watch) {
	var synced, deleted []*entry
	wasRefused := false
	for event, err := range w.events(ctx) {
		switch {
		case err != nil:
			if errors.Is(err, ErrOnlyStaticPods) {
				c.update(func(s *store) { s.replaceStatic(synced) })
			}
			logStale(w.logger, "the cache of pods is stale", c.Stale(), err)
			c.setHealth(err, IsRefusal(err))
			synced, deleted, wasRefused = nil, nil, wasRefused || IsRefusal(err)
		case event.Type == SyncStarted:
			if wasRefused {
				// The agent has been admitted, probably also to the namespaces and the Node.
				c.update(func(s *store) { s.objects.retryDenied() })
			}
			synced, deleted, wasRefused = nil, nil, false
		case event.Type == SyncPod && event.deletion != nil:
			deleted = c.store.appendDeleted(deleted, &entry{pod: event.Pod, hash: event.hash, deletion: event.deletion})
		case event.Type == SyncPod:
			synced = append(synced, &entry{pod: event.Pod, hash: event.hash})
		case event.Type == SyncDone:
			c.sync(append(synced, deleted...), hiddenBy(w.rule), w.logger)
			synced, deleted = nil, nil
		case event.Type == Resumed:
			c.setHealth(nil, false)
		case event.Type == Updated:
			c.update(func(s *store) { s.put(&entry{pod: event.Pod, hash: event.hash}) })
		case event.Type == Deleted:
			c.update(func(s *store) { s.remove(event.Pod.UID) })
		}
	}
	c.setHealth(errors.Join(fmt.Errorf("the cache has ended: %w", ctx.Err()), c.Stale()), true)
}

// logStale warns of a new problem. An orderly end of the server is none, unless the next attempt fails.
func logStale(logger *slog.Logger, message string, last, err error) {
	if (last == nil || last.Error() != err.Error()) && !strings.HasSuffix(err.Error(), "the server is shutting down") {
		logger.Warn(message, "error", err)
	}
}

// sync replaces all pods, and makes the cache current in the same step.
func (c *Cache) sync(entries []*entry, hidden hiddenFields, logger *slog.Logger) {
	var changed bool
	c.update(func(s *store) {
		changed = s.sync(entries, hidden)
		c.health.set(nil, false)
	})
	if changed && hidden.paths != "" {
		logger.Warn("the access rule hides fields that the cache of pods needs, so its results can be incomplete; "+
			"add them to the fields of the rule", "fields", hidden.paths)
		for index := range hidden.byIndex {
			logger.Warn("an index of the cache of pods finds nothing", "error", hidden.check(index))
		}
	}
}

// update changes the store, and then passes those pods to the handlers that need not wait any longer.
func (c *Cache) update(change func(*store)) {
	c.mutex.Lock()
	defer c.mutex.Unlock()
	state := c.store.objects.kinds[kindNamespace].state
	change(&c.store)
	c.store.noteNamespaceState(state)

	switch next, stillWait := c.store.releaseOverdue(); {
	case stillWait && c.waitTimer == nil:
		c.waitTimer = time.AfterFunc(time.Until(next), func() { c.update(func(*store) {}) })
	case stillWait:
		c.waitTimer.Reset(time.Until(next))
	case c.waitTimer != nil:
		c.waitTimer.Stop()
	}
}

func (c *Cache) currentHealth() health {
	c.mutex.RLock()
	defer c.mutex.RUnlock()
	return c.health
}

func (c *Cache) setHealth(problem error, lasts bool) {
	c.mutex.Lock()
	defer c.mutex.Unlock()
	c.health.set(problem, lasts)
}

func (h *health) set(problem error, lasts bool) {
	close(h.replaced)
	*h = health{problem: problem, lasts: lasts, wasCurrent: h.wasCurrent || problem == nil, replaced: make(chan struct{})}
}
