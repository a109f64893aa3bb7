package podsapi

// A name is no identity, so the cache keeps the namespace of each pod by the pod's UID. The server tells it. In a fake cache,
// and if the server does not, a pod gets the first namespace of its name that the cache sees with it.

import (
	"fmt"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
)

var errNamespaceOfPod = fmt.Errorf("%w: the server cannot tell which namespace of this name the pod belongs to", ErrNotKnown)

// A podNamespace stays as long as the server or the cache has its pod. Either can have it first, and last.
type podNamespace struct {
	// It is nil if it cannot be known.
	object     *Object
	isAtServer bool
}

func (s *objectStore) namespaceOf(pod types.UID) (*Object, error) {
	own, isTold := s.ofPods[pod]
	switch kind := &s.kinds[kindNamespace]; {
	case !isTold || kind.state == stateForbidden:
		return nil, kind.notKnown
	case own.object == nil:
		return nil, errNamespaceOfPod
	default:
		return own.object, nil
	}
}

// expectsNamespaceOf reports whether the cache lacks the namespace of a pod, and is about to get it.
func (s *objectStore) expectsNamespaceOf(pod *corev1.Pod) bool {
	_, isTold := s.ofPods[pod.UID]
	state := s.kinds[kindNamespace].state
	// The access rule can hide the name.
	return pod.Namespace != "" && (state == stateAwaited || (state == stateCurrent && !isTold))
}

// tell notes what the server has said about these pods. namespace can be nil.
func (s *objectStore) tell(pods []types.UID, namespace *Object) {
	if namespace != nil {
		if named := s.namespaces[namespace.Name]; named != nil && named.UID == namespace.UID {
			namespace = named
		}
	}
	for _, pod := range pods {
		told := podNamespace{object: namespace, isAtServer: true}
		// A server that has restarted can know less than the one before it.
		if own := s.ofPods[pod]; namespace == nil && !own.isAtServer {
			told.object = own.object
		}
		s.ofPods[pod] = told
	}
}

// updateForPods gives each pod the new state of its namespace, after objects of this kind were stored.
func (s *objectStore) updateForPods(kind int) {
	if kind != kindNamespace {
		return
	}
	for pod, own := range s.ofPods {
		if own.object == nil {
			continue
		}
		if named := s.namespaces[own.object.Name]; named != nil && named != own.object && named.UID == own.object.UID {
			s.ofPods[pod] = podNamespace{object: named, isAtServer: own.isAtServer}
		}
	}
}

// assignByName gives a pod that is not deleted the namespace of its name, unless it has one, or the server tells it.
func (s *objectStore) assignByName(pod *corev1.Pod) {
	named := s.namespaces[pod.Namespace]
	// An outdated namespace can be an earlier one of the same name.
	if s.areToldByServer || s.kinds[kindNamespace].state != stateCurrent || named == nil || s.removed[pod.Namespace] {
		return
	}
	switch own, has := s.ofPods[pod.UID]; {
	case !has || isStatic(pod):
		s.ofPods[pod.UID] = podNamespace{object: named}
	case own.object != nil && own.object.UID != named.UID && pod.DeletionTimestamp == nil:
		// A pod does not outlive its namespace, so this one may have come before the news of the next.
		s.ofPods[pod.UID] = podNamespace{}
	}
}

func (s *objectStore) podIsEvicted(pod types.UID) {
	if !s.ofPods[pod].isAtServer {
		delete(s.ofPods, pod)
	}
}

// serverHasForgotten keeps the namespace of a pod only as long as the cache has the pod.
func (s *store) serverHasForgotten(pod types.UID) {
	if own, has := s.objects.ofPods[pod]; has && s.uids[pod] != nil {
		s.objects.ofPods[pod] = podNamespace{object: own.object}
	} else {
		delete(s.objects.ofPods, pod)
	}
}

func (s *store) putObject(kind int, object *Object) {
	s.objects.put(kind, object)
	if kind == kindNamespace {
		s.assignAllByName()
	}
}

func (s *store) assignAllByName() {
	if s.objects.areToldByServer {
		return
	}
	for _, e := range s.uids {
		if !e.deleted() {
			s.objects.assignByName(e.pod)
		}
	}
}
