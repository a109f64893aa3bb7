package podsapi

// A name is no identity, so the server tells the namespace of each pod, and the cache keeps it by the pod's UID.

import (
	"fmt"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
)

var errNamespaceOfPod = fmt.Errorf("%w: the server cannot tell which namespace of this name the pod belongs to", ErrNotKnown)

type namespaceID struct {
	name string
	uid  types.UID
}

func idOf(namespace *Object) namespaceID { return namespaceID{namespace.Name, namespace.UID} }

// A sharedNamespace has the state of a namespace for all its pods, so that a change need not visit them.
type sharedNamespace struct {
	object *Object
	pods   int
}

// A podNamespace stays as long as the server or the cache has its pod. Either can have it first, and last.
type podNamespace struct {
	// It is nil if no server has known it.
	namespace *sharedNamespace
	// Whether the server has taken it back.
	isWithdrawn bool
	isAtServer  bool
}

func (s *objectStore) namespaceOf(pod types.UID) (*Object, error) {
	own, isTold := s.ofPods[pod]
	switch kind := &s.kinds[kindNamespace]; {
	case !isTold || kind.state == stateForbidden:
		return nil, kind.notKnown
	case own.namespace == nil || own.isWithdrawn:
		return nil, errNamespaceOfPod
	default:
		return own.namespace.object, nil
	}
}

// expectsNamespaceOf reports whether the cache lacks the namespace of a pod, and is about to get it.
func (s *objectStore) expectsNamespaceOf(pod *corev1.Pod) bool {
	_, isTold := s.ofPods[pod.UID]
	state := s.kinds[kindNamespace].state
	// The access rule can hide the name.
	return pod.Namespace != "" && (state == stateAwaited || (state == stateCurrent && !isTold))
}

// updateForPods gives the pods of a namespace its new state.
func (s *objectStore) updateForPods(namespace *Object) {
	if shared := s.shared[idOf(namespace)]; shared != nil {
		shared.object = namespace
	}
}

// join counts one more pod in a namespace.
func (s *objectStore) join(namespace *Object) *sharedNamespace {
	shared := s.shared[idOf(namespace)]
	if shared == nil {
		shared = &sharedNamespace{object: namespace}
		s.shared[idOf(namespace)] = shared
	}
	shared.pods++
	return shared
}

// leave is the opposite of join. It accepts nil.
func (s *objectStore) leave(shared *sharedNamespace) {
	if shared == nil {
		return
	}
	shared.pods--
	if shared.pods == 0 {
		delete(s.shared, idOf(shared.object))
	}
}

func (s *objectStore) podIsEvicted(pod types.UID) {
	if !s.ofPods[pod].isAtServer {
		s.dropNamespaceOf(pod)
	}
}

func (s *objectStore) dropNamespaceOf(pod types.UID) {
	s.leave(s.ofPods[pod].namespace)
	delete(s.ofPods, pod)
}

// tell notes what the server has said about these pods, and passes it on to the handlers. namespace can be nil.
func (s *store) tell(pods []types.UID, namespace *Object) {
	if namespace != nil {
		s.objects.updateForPods(namespace)
	}
	for _, pod := range pods {
		before, _ := s.objects.namespaceOf(pod)
		s.setNamespaceOf(pod, namespace)
		after, _ := s.objects.namespaceOf(pod)

		if s.waiting.has(pod) {
			s.releaseUnlessExpecting(pod)
		} else if after != nil && after != before {
			s.renew(pod)
		}
	}
}

func (s *store) setNamespaceOf(pod types.UID, namespace *Object) {
	own := s.objects.ofPods[pod]
	switch {
	case namespace == nil:
		// A server that has restarted can know less than the one before it.
		own.isWithdrawn = own.isWithdrawn || own.isAtServer
	case own.namespace == nil || idOf(own.namespace.object) == idOf(namespace) || s.isStaticPod(pod):
		former := own.namespace
		own.namespace, own.isWithdrawn = s.objects.join(namespace), false
		s.objects.leave(former)
	}
	own.isAtServer = true
	s.objects.ofPods[pod] = own
}

// isStaticPod also works without the kubelet's annotation, which a field mask can remove. The kubelet gives a static pod a
// hash of 32 digits as its UID, unless the manifest has one. The UIDs of the API server have dashes.
func (s *store) isStaticPod(pod types.UID) bool {
	if len(pod) == 32 && strings.Trim(string(pod), "0123456789abcdef") == "" {
		return true
	}
	e := s.uids[pod]
	return e != nil && isStatic(e.pod)
}

// serverHasForgotten keeps the namespace of a pod only as long as the cache has the pod.
func (s *store) serverHasForgotten(pod types.UID) {
	own, isTold := s.objects.ofPods[pod]
	if !isTold || s.uids[pod] == nil {
		s.objects.dropNamespaceOf(pod)
		return
	}
	own.isAtServer = false
	s.objects.ofPods[pod] = own
}

// noteNamespaceState passes on to the handlers what follows from a new state of the namespaces.
func (s *store) noteNamespaceState(before objectState) {
	if s.objects.kinds[kindNamespace].state == before {
		return
	}
	if before == stateForbidden {
		// The server tells the namespaces of pods before it says that the refusal has ended.
		for _, pod := range s.pods() {
			if namespace, _ := s.objects.namespaceOf(pod.UID); namespace != nil {
				s.renew(pod.UID)
			}
		}
	}
	for _, pod := range s.waiting.uids() {
		s.releaseUnlessExpecting(pod)
	}
}
