package podsapi

import (
	"context"
	"errors"
	"maps"
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
)

// ErrNotKnown means that the cache does not have a namespace, the Node or the cluster's UID. The error that wraps it has
// the reason. An object that is not known can have any labels, so do not treat it as one without labels.
//
// An object is not known in these cases:
//
//   - The agent's access rule restricts it in any way, and does not name the method "metadata".
//   - The server may not list that kind, or has never reached the API server. With the kubelet's credentials, it has
//     the Node, but neither namespaces nor the cluster's UID. To get them, install the chart, or give the server a
//     --kubeconfig that may list and watch namespaces.
//   - The server is the kubelet.
//   - The pod is new, and the API server has not answered yet. That usually takes a moment, but lasts as long as the
//     server's requests fail. A [Handler] waits for the namespace, but a read does not.
//   - The server's first consistent list of namespaces has failed, as it does while etcd is down. The first sync then
//     has the namespaces by name, but [Cache.NamespaceOf] needs an answer that the server has saved, or a later read
//     that succeeds.
//   - The pod's namespace was already deleted when the server asked, for example because no agent had asked for
//     namespaces before.
//
// After a refusal by the access rule or by the API server, the cache also drops the objects that it had. In an outage
// of the API server, the objects keep their last state.
var ErrNotKnown = errors.New("not known")

// An Object has the metadata of a namespace or of the Node. All readers of a cache share it, so do not change it.
type Object struct {
	_                   struct{}
	Name                string
	UID                 types.UID
	Labels, Annotations map[string]string
}

// A MetadataHandler receives the changes of the namespaces, the Node and the cluster's UID. Each function can be nil.
// They may read the cache, which can be ahead of them.
type MetadataHandler struct {
	_ struct{}
	// OnNamespace gets a namespace that is new to the handler or has changed, or nil if it is no longer known.
	OnNamespace func(name string, namespace *Object)
	// OnNode is like OnNamespace, for the Node.
	OnNode func(node *Object)
	// OnClusterUID gets the cluster's UID, or "" if it is no longer known.
	OnClusterUID func(uid types.UID)
}

// NamespaceOf returns the namespace that a pod of the cache belongs to. It needs [Options.Namespaces]. The error wraps
// [ErrNotKnown].
//
// A namespace can be deleted and created again, for another tenant. An old pod then gives the old namespace or an error, but
// never the new one. Only a running static pod has the namespace that has its name now. If its manifest sets the UID, that
// needs the annotation kubernetes.io/config.source in [Options.Fields].
//
// The server asks the API server for the namespace of each new pod. So it is not known at first, nor while those requests
// fail. A [Handler] gets the pod, or an update of it, when it becomes known.
func (c *Cache) NamespaceOf(pod *corev1.Pod) (*Object, error) {
	c.mutex.RLock()
	defer c.mutex.RUnlock()
	return c.store.objects.namespaceOf(pod.UID)
}

// Namespace returns the newest namespace with this name, if the cache has a pod in it. It needs [Options.Namespaces]. The
// error wraps [ErrNotKnown]. For the namespace of a pod, use [Cache.NamespaceOf].
//
// A namespace stays as long as the cache has one of its pods, also a deleted one. The first pod of a namespace can
// arrive before it, also if [Cache.NamespaceOf] knows it already.
func (c *Cache) Namespace(name string) (*Object, error) {
	c.mutex.RLock()
	defer c.mutex.RUnlock()
	if namespace := c.store.objects.namespaces[name]; namespace != nil {
		return namespace, nil
	}
	return nil, c.store.objects.kinds[kindNamespace].notKnown
}

// Node returns the Node on which the agent runs. It needs [Options.Node]. The error wraps [ErrNotKnown]. A deleted
// Node stays as long as the cache has a pod.
func (c *Cache) Node() (*Object, error) {
	c.mutex.RLock()
	defer c.mutex.RUnlock()
	if node := c.store.objects.node; node != nil {
		return node, nil
	}
	return nil, c.store.objects.kinds[kindNode].notKnown
}

// ClusterUID returns the UID of the namespace kube-system, which identifies the cluster. It needs [Options.Namespaces].
// The error wraps [ErrNotKnown].
func (c *Cache) ClusterUID() (types.UID, error) {
	c.mutex.RLock()
	defer c.mutex.RUnlock()
	if uid := c.store.objects.clusterUID; uid != "" {
		return uid, nil
	}
	return "", c.store.objects.kinds[kindNamespace].notKnown
}

// MetadataStale returns nil while the namespaces and the Node follow the API server, as far as the options ask for
// them. Otherwise, it returns why they can be outdated, or are not known.
func (c *Cache) MetadataStale() error {
	c.mutex.RLock()
	defer c.mutex.RUnlock()
	return c.store.objects.problem()
}

// HandleMetadata calls the handler for the cluster's UID, the Node and each namespace, and then for each change, all in
// the calling goroutine. A slow handler skips states that are over.
//
// It returns only with an error: when ctx or the cache has ended, or when the access rule or the mode of the socket denies
// the agent these objects. Before a denial, the handler learns that they are no longer known. The cache tries again within
// 30 seconds, so call HandleMetadata again after a pause. It waits through all other problems: see [Cache.MetadataStale].
func (c *Cache) HandleMetadata(ctx context.Context, handler MetadataHandler) error {
	view := &metadataView{known: objects{namespaces: map[string]*Object{}}}
	c.update(func(s *store) {
		for name, namespace := range s.objects.namespaces {
			view.note(name, namespace)
		}
		s.objects.views[view] = struct{}{}
	})
	defer c.update(func(s *store) { delete(s.objects.views, view) })

	for ctx.Err() == nil {
		c.mutex.Lock()
		before := view.known
		namespaces := view.catchUp(c.store.objects.objects)
		changed, lasting := c.store.objects.changed, c.store.objects.lasting
		c.mutex.Unlock()

		handler.call(before, view.known, namespaces)
		if lasting != nil {
			return lasting
		}
		select {
		case <-changed:
		case <-ctx.Done():
		}
	}
	return ctx.Err()
}

// A metadataView is what one handler knows. The cache's mutex guards it, but the handler, which is the only one to write
// known, also reads that without it.
type metadataView struct {
	known objects
	// The namespaces that differ from the known ones, with nil for a removed one.
	changed map[string]*Object
}

// note notes the new state of a namespace. One that comes and goes before the handler gets it leaves nothing behind.
func (v *metadataView) note(name string, namespace *Object) {
	if v.known.namespaces[name] == namespace {
		delete(v.changed, name)
		return
	}
	if v.changed == nil {
		v.changed = map[string]*Object{}
	}
	v.changed[name] = namespace
}

// catchUp makes the current objects the known ones, and returns the namespaces that have changed.
func (v *metadataView) catchUp(current objects) map[string]*Object {
	v.known.node, v.known.clusterUID = current.node, current.clusterUID
	changed := v.changed
	v.changed = nil
	for name, namespace := range changed {
		if namespace == nil {
			delete(v.known.namespaces, name)
		} else {
			v.known.namespaces[name] = namespace
		}
	}
	return changed
}

// call reports the differences in the cluster's UID and the Node, and then these namespaces.
func (h MetadataHandler) call(known, current objects, namespaces map[string]*Object) {
	if h.OnClusterUID != nil && known.clusterUID != current.clusterUID {
		h.OnClusterUID(current.clusterUID)
	}
	if h.OnNode != nil && known.node != current.node {
		h.OnNode(current.node)
	}
	if h.OnNamespace == nil {
		return
	}
	for _, name := range slices.Sorted(maps.Keys(namespaces)) {
		h.OnNamespace(name, namespaces[name])
	}
}

func (o Object) clone() *Object {
	o.Labels, o.Annotations = maps.Clone(o.Labels), maps.Clone(o.Annotations)
	return &o
}

// equal accepts nil for other.
func (o *Object) equal(other *Object) bool {
	return other != nil && o.Name == other.Name && o.UID == other.UID &&
		maps.Equal(o.Labels, other.Labels) && maps.Equal(o.Annotations, other.Annotations)
}
