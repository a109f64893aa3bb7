package podsapi

import (
	"cmp"
	"hash/maphash"
	"log/slog"
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
)

// A FakeWriter changes the cache of a unit test. When a method returns, the cache has the change, and its handlers will
// get it. It is safe for concurrent use.
type FakeWriter struct{ cache *Cache }

// NewFakeCache returns a cache that has synced these pods, and the writer that changes it. The cache needs neither a
// socket nor a goroutine. Its namespaces, its Node and the cluster's UID are not known until the writer puts them. No pod
// waits for its namespace.
func NewFakeCache(pods ...*corev1.Pod) (*Cache, *FakeWriter) {
	w := &FakeWriter{newCache(Options{Namespaces: true, Node: true})}
	w.cache.store.waiting.isEnabled = false
	w.SetMetadataStale(nil)
	w.cache.sync(nil, hiddenFields{}, slog.Default())
	for _, pod := range pods {
		w.Put(pod)
	}
	return w.cache, w
}

// Put adds a copy of a pod, or replaces the pod that has the same UID. The default UID is "NAMESPACE/NAME". As at the API
// server, the default of status.podIPs is status.podIP. As in every cache, each state gets a resource version of its own.
func (w *FakeWriter) Put(pod *corev1.Pod) {
	pod = pod.DeepCopy()
	pod.UID = cmp.Or(pod.UID, types.UID(pod.Namespace+"/"+pod.Name))
	pod.ResourceVersion = ""
	if len(pod.Status.PodIPs) == 0 && pod.Status.PodIP != "" {
		pod.Status.PodIPs = []corev1.PodIP{{IP: pod.Status.PodIP}}
	}
	// No field of a pod can fail to encode.
	encoded, _ := pod.Marshal()
	w.cache.update(func(s *store) {
		tellByName(s, pod)
		s.put(&entry{pod: pod, hash: maphash.Bytes(hashSeed, encoded)})
		s.serverHasForgotten(pod.UID)
	})
}

// tellByName plays a server whose read returns the namespace that has the pod's name now.
func tellByName(s *store, pod *corev1.Pod) {
	named := s.objects.atServer(pod.Namespace)
	if named != nil && s.objects.kinds[kindNamespace].state == stateCurrent {
		s.tell([]types.UID{pod.UID}, named)
	}
}

// tellAllByName is like tellByName, for all pods that are not deleted.
func tellAllByName(s *store) {
	for _, pod := range s.pods() {
		tellByName(s, pod)
		// No server will say so later.
		s.serverHasForgotten(pod.UID)
	}
}

// Delete deletes a pod. As in every cache, the methods that find one pod still find it for two minutes.
func (w *FakeWriter) Delete(uid types.UID) { w.cache.update(func(s *store) { s.remove(uid) }) }

// SetStale makes the cache stale for this reason, or current again with nil.
func (w *FakeWriter) SetStale(reason error) { w.cache.setHealth(reason, IsRefusal(reason)) }

// PutNamespace adds a copy of a namespace, or replaces the one that has the same name.
//
// In [Cache.NamespaceOf], a pod keeps the first namespace of its name that the cache has together with it, and only a running
// static pod moves to one with another UID. If a pod gets its namespace here, the handlers get an update of the pod.
func (w *FakeWriter) PutNamespace(namespace Object) {
	w.cache.update(func(s *store) {
		s.objects.put(kindNamespace, namespace.clone())
		tellAllByName(s)
	})
}

// DeleteNamespace deletes a namespace. As in every cache, it stays as long as the cache has one of its pods.
func (w *FakeWriter) DeleteNamespace(name string) {
	w.cache.update(func(s *store) { s.objects.remove(kindNamespace, name) })
}

// PutNode sets the Node to a copy of this one.
func (w *FakeWriter) PutNode(node Object) {
	w.cache.update(func(s *store) { s.objects.put(kindNode, node.clone()) })
}

// SetClusterUID sets the cluster's UID.
func (w *FakeWriter) SetClusterUID(uid types.UID) {
	w.cache.update(func(s *store) { s.objects.setClusterUID(uid) })
}

// SetMetadataStale makes the namespaces and the Node stale for this reason, or current again with nil. A reason with the code
// PermissionDenied is a denial by the access rule, after which they are not known.
func (w *FakeWriter) SetMetadataStale(reason error) {
	w.cache.update(func(s *store) {
		s.objects.setStates(stateAfter(reason), reason)
		s.objects.firstAnswer.set(nil, false)
		tellAllByName(s)
	})
}

// A FakeContainerWriter changes the containers of a unit test, as a [FakeWriter] does for the pods.
type FakeContainerWriter struct{ cache *ContainerCache }

// NewFakeContainerCache returns a cache that has synced these containers, and the writer that changes it. It finds their
// pods in a cache from [NewFakeCache].
func NewFakeContainerCache(pods *Cache, containers ...Container) (*ContainerCache, *FakeContainerWriter) {
	w := &FakeContainerWriter{newContainerCache(pods)}
	w.cache.sync(nil)
	for _, container := range containers {
		w.Put(container)
	}
	return w.cache, w
}

// Put adds a container, or replaces the one that has the same ID.
func (w *FakeContainerWriter) Put(container Container) {
	container.CgroupIDs = slices.Clone(container.CgroupIDs)
	w.cache.update(func() { w.cache.store.put(&container) })
}

// Remove removes a container. As in every cache, its ID and its cgroup IDs are still found for a minute.
func (w *FakeContainerWriter) Remove(id string) {
	w.cache.update(func() {
		if own := w.cache.store.find(id); own != nil {
			w.cache.store.put(own.removed())
		}
	})
}

// SetStale makes the cache stale for this reason, or current again with nil.
func (w *FakeContainerWriter) SetStale(reason error) { w.cache.setHealth(reason, IsRefusal(reason)) }
