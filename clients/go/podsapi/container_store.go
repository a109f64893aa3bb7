package podsapi

import (
	"reflect"
	"slices"
	"strings"
	"time"

	"k8s.io/apimachinery/pkg/types"
)

const (
	// Tools print at least this many digits of a container's ID.
	shortID = 12
	// If more containers and cgroups end within the retention, the oldest are evicted early.
	maxEnded = 32768
)

const (
	mountNamespace = iota
	networkNamespace
	pidNamespace
)

// A containerStore has the containers and their indexes. It does no I/O or locking.
type containerStore struct {
	// By the first digits of the ID.
	ids        map[string][]*slot
	cgroups    map[uint64]*slot
	pods       map[types.UID][]*slot
	namespaces map[namespaceKey][]*slot
	// The removed containers, and the cgroups that a container no longer has. The oldest come first.
	ended  []ending
	queues map[*containerQueue]struct{}
}

// A slot has the newest state of a container.
type slot struct {
	*Container
	appeared time.Time
}

type namespaceKey struct {
	kind  int
	inode uint64
}

type ending struct {
	at   time.Time
	slot *slot
	// 0 for the container itself.
	cgroup uint64
}

func newContainerStore() containerStore {
	return containerStore{
		ids: map[string][]*slot{}, cgroups: map[uint64]*slot{}, namespaces: map[namespaceKey][]*slot{},
		pods: map[types.UID][]*slot{}, queues: map[*containerQueue]struct{}{},
	}
}

func shorten(id string) string { return id[:min(len(id), shortID)] }

func setSlot[K comparable](index map[K][]*slot, key K, s *slot, present bool) {
	if present {
		index[key] = append(index[key], s)
	} else if index[key] = slices.DeleteFunc(index[key], func(other *slot) bool { return other == s }); len(index[key]) == 0 {
		delete(index, key)
	}
}

// replace makes these the containers of the node. The others count as removed.
func (s *containerStore) replace(containers map[string]*Container) {
	for _, c := range s.list() {
		if containers[c.ID] == nil {
			s.put(c.removed())
		}
	}
	for _, c := range containers {
		s.put(c)
	}
}

func (s *containerStore) put(c *Container) {
	s.evict()
	own := s.find(c.ID)
	if own == nil || own.ID != c.ID {
		own = &slot{&Container{}, time.Now()}
		setSlot(s.ids, shorten(c.ID), own, true)
	}
	old := own.Container
	if reflect.DeepEqual(old, c) {
		return
	}
	s.index(own, false)
	own.Container = c
	s.index(own, true)
	for _, id := range c.CgroupIDs {
		s.cgroups[id] = own
	}
	for _, id := range old.CgroupIDs {
		if !slices.Contains(c.CgroupIDs, id) {
			s.ended = append(s.ended, ending{time.Now(), own, id})
		}
	}
	if c.Removed && !old.Removed {
		s.ended = append(s.ended, ending{time.Now(), own, 0})
	}
	for queue := range s.queues {
		queue.push(c)
	}
}

// index adds or removes the keys that end with the container.
func (s *containerStore) index(own *slot, present bool) {
	if !own.Removed {
		setSlot(s.pods, own.PodUID, own, present)
	}
	for kind, inode := range [...]uint64{own.MountNamespace, own.NetworkNamespace, own.PIDNamespace} {
		if inode != 0 {
			setSlot(s.namespaces, namespaceKey{kind, inode}, own, present)
		}
	}
}

// evict drops what has ended before the retention, unless it has come back.
func (s *containerStore) evict() {
	for len(s.ended) > maxEnded || (len(s.ended) > 0 && time.Since(s.ended[0].at) > retention) {
		e := s.ended[0]
		s.ended[0], s.ended = ending{}, s.ended[1:]
		if e.cgroup == 0 && e.slot.Removed {
			setSlot(s.ids, shorten(e.slot.ID), e.slot, false)
			for _, id := range e.slot.CgroupIDs {
				s.dropCgroup(id, e.slot)
			}
		} else if !slices.Contains(e.slot.CgroupIDs, e.cgroup) {
			s.dropCgroup(e.cgroup, e.slot)
		}
	}
}

func (s *containerStore) dropCgroup(id uint64, owner *slot) {
	if s.cgroups[id] == owner {
		delete(s.cgroups, id)
	}
}

// list returns the containers that are not removed, in the order of their IDs.
func (s *containerStore) list() (containers []*Container) {
	for _, slots := range s.pods {
		containers = appendContainers(containers, slots)
	}
	return sortedByID(containers)
}

func appendContainers(containers []*Container, slots []*slot) []*Container {
	for _, own := range slots {
		containers = append(containers, own.Container)
	}
	return containers
}

func sortedByID(containers []*Container) []*Container {
	slices.SortFunc(containers, func(a, b *Container) int { return strings.Compare(a.ID, b.ID) })
	return containers
}

// mayBeSandbox reports whether a container without a name is the first of its pod. The runtime reports a sandbox only after it
// has started.
func (s *containerStore) mayBeSandbox(own *slot) bool {
	return !slices.ContainsFunc(s.pods[own.PodUID], func(other *slot) bool {
		return slices.Compare(other.CgroupIDs, own.CgroupIDs) < 0
	})
}

// find returns the container with this ID, or else the only one whose ID begins with it.
func (s *containerStore) find(prefix string) (found *slot) {
	count := 0
	for _, own := range s.ids[shorten(prefix)] {
		if own.ID == prefix {
			return own
		} else if strings.HasPrefix(own.ID, prefix) {
			found, count = own, count+1
		}
	}
	if count != 1 {
		return nil
	}
	return found
}

// byNamespace returns a container in a namespace, and whether others of its pod can be in it. It returns nil if
// several pods are.
func (s *containerStore) byNamespace(key namespaceKey) (member *slot, shared bool) {
	members := s.namespaces[key]
	if len(members) == 0 || slices.ContainsFunc(members, func(other *slot) bool { return other.PodUID != members[0].PodUID }) {
		return nil, false
	}
	// A new container joins the namespaces of its sandbox before the server has read them.
	mayBeSandbox := members[0].Name == ""
	return members[0], len(members) > 1 || key.kind == networkNamespace || (key.kind == pidNamespace && mayBeSandbox)
}
