package podsapi

import (
	"cmp"
	"maps"
	"net/netip"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
)

const (
	// How long a released address and a removed container are still found.
	retention = time.Minute
	// The kubelet keeps the logs of a deleted pod for up to a minute.
	defaultKeepDeleted = 2 * time.Minute
	// If more pods are deleted within their time, the oldest are evicted early.
	defaultMaxDeleted = 4096
	// The maps are built anew after this many evictions.
	evictionsPerRebuild = 4096
)

// A store has the pods and their indexes, and adds each change to the queues of the handlers. It does no I/O or locking.
type store struct {
	uids       map[types.UID]*entry
	names      index[types.NamespacedName]
	containers index[string]
	addresses  index[netip.Addr]
	// The number of pods on the host's network that show each address.
	hostAddresses map[netip.Addr]int
	// The deleted pods, oldest first. They are still in the indexes, unless their UID has come back.
	deleted     []*entry
	keepDeleted time.Duration
	maxDeleted  int
	evictions   int
	objects     objectStore
	waiting     waitingPods
	shared      sharedParts
	queues      map[*queue]struct{}
	hidden      hiddenFields
	// Whether the first sync has ended.
	synced bool
}

func (s *store) setIndexed(e *entry, present bool) {
	s.names.set(types.NamespacedName{Namespace: e.pod.Namespace, Name: e.pod.Name}, e, present)
	for _, c := range e.containers {
		s.containers.set(c.id, e, present)
	}
	s.setAddressesIndexed(e, present)
}

// replace makes these the pods of the node. It must be the first change of a store.
func (s *store) replace(entries []*entry) {
	if s.uids == nil {
		s.uids = make(map[types.UID]*entry, len(entries))
		s.names = newIndex[types.NamespacedName](len(entries))
		s.containers = newIndex[string](len(entries))
		s.addresses = newIndex[netip.Addr](len(entries))
		s.hostAddresses = map[netip.Addr]int{}
	} else {
		// Deletions come first, because a new pod can have the name of an old one.
		listed := uidsOf(entries)
		for uid := range s.uids {
			if !listed[uid] {
				s.remove(uid)
			}
		}
	}
	for _, e := range entries {
		s.put(e)
	}
}

// sync makes these the pods of the node, and adds the deleted ones among them. hidden is what the access rule hides in
// them. It reports whether that differs from the last sync.
func (s *store) sync(entries []*entry, hidden hiddenFields) (changed bool) {
	s.replace(slices.DeleteFunc(slices.Clone(entries), (*entry).deleted))
	if changed = s.hidden.paths != hidden.paths; changed {
		// Deleted pods still lack what the former rule has hidden.
		s.evict(0)
	}
	s.addDeleted(entries)
	if !s.synced {
		for queue := range s.queues {
			s.waiting.endInitialPods(queue)
		}
	}
	s.hidden, s.synced = hidden, true
	return changed
}

// appendDeleted collects the deleted pods of a sync, which come with the oldest first. It applies the limits at once, because
// the server can have far more. It needs no lock.
func (s *store) appendDeleted(deleted []*entry, e *entry) []*entry {
	if time.Since(e.deletion.at) > s.keepDeleted {
		return deleted
	}
	if deleted = append(deleted, e); len(deleted) > s.maxDeleted {
		deleted[0] = nil
		return deleted[1:]
	}
	return deleted
}

// addDeleted adds the deleted pods of a sync. No handler learns of them.
func (s *store) addDeleted(entries []*entry) {
	for _, e := range entries {
		if old := s.uids[e.pod.UID]; e.deleted() && (old == nil || old.deleted()) {
			e.deletion.keep = s.keepDeleted
			s.insert(e)
			s.deleted = append(s.deleted, e)
		}
	}
	s.deleted = slices.DeleteFunc(s.deleted, func(e *entry) bool { return s.uids[e.pod.UID] != e })
	slices.SortStableFunc(s.deleted, func(a, b *entry) int { return a.deletion.at.Compare(b.deletion.at) })
	s.evict(s.maxDeleted)
}

// replaceStatic makes these the static pods of the node, and keeps all other pods.
func (s *store) replaceStatic(entries []*entry) {
	listed := uidsOf(entries)
	for uid, e := range s.uids {
		if !listed[uid] && !e.deleted() && !isStatic(e.pod) {
			entries = append(entries, e)
		}
	}
	s.replace(entries)
}

func uidsOf(entries []*entry) map[types.UID]bool {
	uids := make(map[types.UID]bool, len(entries))
	for _, e := range entries {
		uids[e.pod.UID] = true
	}
	return uids
}

func (s *store) put(e *entry) {
	next := change{pod: e.pod}
	if old := s.uids[e.pod.UID]; old != nil && !old.deleted() {
		if old.hash == e.hash {
			return
		}
		next.old = old.pod
	}
	s.insert(e)
	switch {
	case next.old == nil && s.waiting.isEnabled && s.objects.expectsNamespaceOf(e.pod):
		s.waiting.add(e.pod.UID)
	case !s.waiting.has(e.pod.UID):
		s.report(next)
	}
	s.evict(s.maxDeleted)
}

// renew gives a pod a new version, and reports that as an update. A handler then reads its namespace again.
func (s *store) renew(uid types.UID) {
	e := s.uids[uid]
	if e == nil || e.deleted() {
		return
	}
	old, renewed := e.pod, *e.pod
	renewed.ResourceVersion = nextVersion()
	e.pod = &renewed
	s.report(change{old: old, pod: e.pod})
}

// insert adds an entry, or replaces the one that has the same UID. Nobody else may have its pod yet.
func (s *store) insert(e *entry) {
	var former []container
	old := s.uids[e.pod.UID]
	if old != nil {
		former = old.containers
		s.setIndexed(old, false)
	}
	if old != nil && old.hash == e.hash && e.deleted() {
		// Each sync repeats the deleted pods.
		e.pod.ResourceVersion = old.pod.ResourceVersion
	} else {
		e.pod.ResourceVersion = nextVersion()
	}
	s.shared.inPod(e.pod)
	e.findContainers(former)
	s.uids[e.pod.UID] = e
	s.setIndexed(e, true)
	s.objects.countPod(e.pod.Namespace, 1)
	if old != nil {
		s.objects.countPod(old.pod.Namespace, -1)
	}
}

func (s *store) remove(uid types.UID) {
	e := s.uids[uid]
	if e == nil || e.deleted() {
		return
	}
	e.deletion = &deletion{at: time.Now(), keep: s.keepDeleted}
	s.deleted = append(s.deleted, e)
	if s.waiting.remove(uid) {
		s.report(change{pod: e.pod, deleted: true, endedWait: true})
	} else {
		s.report(change{old: e.pod, pod: e.pod, deleted: true})
	}
	s.evict(s.maxDeleted)
}

func (s *store) report(c change) {
	for queue := range s.queues {
		queue.push(c)
	}
}

// evict removes the deleted pods that have expired, and the oldest ones beyond the limit.
func (s *store) evict(limit int) {
	for len(s.deleted) > limit || (len(s.deleted) > 0 && s.deleted[0].expired()) {
		if e := s.deleted[0]; s.uids[e.pod.UID] == e {
			delete(s.uids, e.pod.UID)
			s.setIndexed(e, false)
			s.objects.countPod(e.pod.Namespace, -1)
			s.objects.podIsEvicted(e.pod.UID)
		}
		s.deleted[0] = nil
		s.deleted = s.deleted[1:]
		s.evictions++
	}
	// Deleted keys leave marks in a map, which make it grow slowly although its length stays the same.
	if s.evictions >= evictionsPerRebuild {
		s.evictions = 0
		s.uids, s.names = maps.Collect(maps.All(s.uids)), s.names.rebuilt()
		s.containers, s.addresses = s.containers.rebuilt(), s.addresses.rebuilt()
		s.objects.ofPods = maps.Collect(maps.All(s.objects.ofPods))
		s.objects.shared = maps.Collect(maps.All(s.objects.shared))
	}
}

// pods returns those that are not deleted, in the order of their UIDs.
func (s *store) pods() []*corev1.Pod {
	pods := make([]*corev1.Pod, 0, len(s.uids))
	for _, e := range s.uids {
		if !e.deleted() {
			pods = append(pods, e.pod)
		}
	}
	slices.SortFunc(pods, func(a, b *corev1.Pod) int { return cmp.Compare(a.UID, b.UID) })
	return pods
}

func (s *store) byName(name types.NamespacedName) (Match, bool) {
	if s.hidden.disable(IndexName) {
		return Match{}, false
	}
	best := s.names.best(name)
	if s.hidden.deletionTimestamp {
		for e := range s.names.all(name) {
			if e != best && !e.deleted() {
				return Match{}, false
			}
		}
	}
	return best.match()
}

func (s *store) byContainerID(id string) (Match, bool) {
	if s.hidden.disable(IndexContainerID) {
		return Match{}, false
	}
	e := s.containers.best(id)
	m, ok := e.match()
	if ok {
		c := e.containers[indexOfID(e.containers, id)]
		m.ContainerID, m.ContainerName = c.id, c.name
	}
	return m, ok
}
