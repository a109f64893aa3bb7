package podsapi

import (
	"errors"
	"fmt"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"k8s.io/apimachinery/pkg/types"
)

// The values of podsapi.v1.ObjectKind.
const (
	kindNamespace = iota + 1
	kindNode
)

// An objectState says what the cache knows about one kind.
type objectState int

const (
	// The stream has neither sent a status nor failed.
	stateAwaited objectState = iota
	stateCurrent
	// The server does not follow the API server, or the cache has no stream. The last known objects stay.
	stateStale
	// The API server refuses the server. The cache has no objects.
	stateForbidden
	// The server refuses the agent. The cache has no objects.
	stateDenied
	stateEnded
)

// stateAfter returns the state after the stream has ended with an error.
func stateAfter(err error) objectState {
	switch status.Code(err) {
	case codes.OK:
		return stateCurrent
	case codes.PermissionDenied:
		return stateDenied
	default:
		return stateStale
	}
}

var errNotSent = errors.New("the server has not sent the namespaces and the Node yet")

// objects is what a cache knows beside its pods. An equal object is never replaced, so pointers show changes.
type objects struct {
	namespaces map[string]*Object
	node       *Object
	clusterUID types.UID
}

// An objectStore has the namespaces and the Node. It does no I/O or locking.
type objectStore struct {
	objects
	kinds [kindNode + 1]kindState
	// The number of the cache's pods in each namespace, with the deleted ones.
	pods map[string]int
	// The namespaces that the server has removed, and that stay for these pods.
	removed map[string]bool
	// The same for the Node, which stays for all pods.
	isNodeRemoved bool
	// The namespace of each pod.
	ofPods map[types.UID]podNamespace
	// The namespaces to which these pods belong. They need not be among those by name.
	shared map[namespaceID]*sharedNamespace
	// What each handler knows.
	views map[*metadataView]struct{}
	// The denial or the end of the cache, with which handlers return.
	lasting error
	// Ends the pause before the next call.
	retry chan struct{}
	// Its problem is nil once the server has sent the objects, or has refused to.
	firstAnswer health
	// Closed and replaced when the objects change, or lasting does.
	changed chan struct{}
}

type kindState struct {
	isWanted bool
	state    objectState
	// Why the objects can be outdated, or are not known.
	problem error
	// The error for a missing object. It is made in advance, so that a read allocates nothing.
	notKnown error
}

func newObjectStore(options Options) objectStore {
	s := objectStore{
		objects: objects{namespaces: map[string]*Object{}}, pods: map[string]int{}, removed: map[string]bool{},
		ofPods: map[types.UID]podNamespace{}, shared: map[namespaceID]*sharedNamespace{},
		views: map[*metadataView]struct{}{}, retry: make(chan struct{}, 1),
		firstAnswer: health{replaced: make(chan struct{})}, changed: make(chan struct{}),
	}
	s.kinds[kindNamespace] = kindState{isWanted: options.Namespaces, notKnown: fmt.Errorf("%w: set Options.Namespaces", ErrNotKnown)}
	s.kinds[kindNode] = kindState{isWanted: options.Node, notKnown: fmt.Errorf("%w: set Options.Node", ErrNotKnown)}
	if options.Namespaces || options.Node {
		s.firstAnswer.problem = errNotSent
		s.setStates(stateAwaited, errNotSent)
	}
	return s
}

func (s *objectStore) problem() error {
	if problem := s.kinds[kindNamespace].problem; problem != nil {
		return problem
	}
	return s.kinds[kindNode].problem
}

// setState drops the objects of a kind if the state is a refusal.
func (s *objectStore) setState(kind int, state objectState, problem error) {
	s.lasting = nil
	if state == stateDenied || state == stateEnded {
		s.lasting = problem
	}
	s.notify()

	k := &s.kinds[kind]
	if !k.isWanted {
		return
	}
	k.state, k.problem = state, problem
	if problem == nil {
		k.notKnown = fmt.Errorf("%w: the server has not sent this object", ErrNotKnown)
	} else {
		k.notKnown = fmt.Errorf("%w: %w", ErrNotKnown, problem)
	}

	switch {
	case state != stateForbidden && state != stateDenied:
	case kind == kindNode:
		s.node, s.isNodeRemoved = nil, false
	default:
		for name := range s.namespaces {
			s.setNamespace(name, nil)
		}
		clear(s.removed)
		clear(s.ofPods)
		clear(s.shared)
		s.clusterUID = ""
	}
}

func (s *objectStore) setStates(state objectState, problem error) {
	s.setState(kindNamespace, state, problem)
	s.setState(kindNode, state, problem)
}

// fail notes why the cache has no stream. A refusal ends the wait for the first sync.
func (s *objectStore) fail(err error) {
	s.setStates(stateAfter(err), err)
	if IsRefusal(err) {
		s.firstAnswer.set(nil, false)
	} else if s.firstAnswer.problem != nil {
		s.firstAnswer.set(err, false)
	}
}

// retryDenied repeats a denied call at once. Pods and the first sync wait for its answer, as they do at the start.
func (s *objectStore) retryDenied() {
	if s.kinds[kindNamespace].state != stateDenied && s.kinds[kindNode].state != stateDenied {
		return
	}
	s.setStates(stateAwaited, errNotSent)
	s.firstAnswer.set(errNotSent, false)
	select {
	case s.retry <- struct{}{}:
	default:
	}
}

func (s *objectStore) put(kind int, object *Object) {
	if kind == kindNode {
		s.isNodeRemoved = false
		if !object.equal(s.node) {
			s.node = object
			s.notify()
		}
		return
	}
	delete(s.removed, object.Name)
	if !object.equal(s.namespaces[object.Name]) {
		s.setNamespace(object.Name, object)
	}
	s.updateForPods(s.namespaces[object.Name])
}

// setNamespace changes the namespace of a name, or drops it with nil.
func (s *objectStore) setNamespace(name string, namespace *Object) {
	if namespace == nil {
		delete(s.namespaces, name)
	} else {
		s.namespaces[name] = namespace
	}
	for view := range s.views {
		view.note(name, namespace)
	}
	s.notify()
}

// atServer returns the namespace that the server has by this name, or nil.
func (s *objectStore) atServer(name string) *Object {
	if s.removed[name] {
		return nil
	}
	return s.namespaces[name]
}

// remove removes an object, or marks it if it stays for pods.
func (s *objectStore) remove(kind int, name string) {
	switch {
	case kind == kindNode && len(s.pods) > 0:
		s.isNodeRemoved = true
	case kind == kindNode:
		s.node, s.isNodeRemoved = nil, false
		s.notify()
	case s.namespaces[name] == nil:
	case s.pods[name] > 0:
		s.removed[name] = true
	default:
		delete(s.removed, name)
		s.setNamespace(name, nil)
	}
}

// replace makes these the objects of a kind, by their names.
func (s *objectStore) replace(kind int, listed map[string]*Object) {
	if kind == kindNode && len(listed) == 0 {
		s.remove(kind, "")
	}
	if kind == kindNamespace {
		for name := range s.namespaces {
			if listed[name] == nil {
				s.remove(kind, name)
			}
		}
	}
	for _, object := range listed {
		s.put(kind, object)
	}
}

func (s *objectStore) setClusterUID(uid types.UID) {
	if uid != s.clusterUID {
		s.clusterUID = uid
		s.notify()
	}
}

// countPod notes that the cache has one pod more or less in a namespace.
func (s *objectStore) countPod(namespace string, difference int) {
	s.pods[namespace] += difference
	if s.pods[namespace] > 0 {
		return
	}
	delete(s.pods, namespace)
	if s.removed[namespace] {
		s.remove(kindNamespace, namespace)
	}
	if s.isNodeRemoved {
		s.remove(kindNode, "")
	}
}

func (s *objectStore) notify() {
	close(s.changed)
	s.changed = make(chan struct{})
}
