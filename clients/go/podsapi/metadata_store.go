package podsapi

import (
	"errors"
	"fmt"

	"k8s.io/apimachinery/pkg/types"
)

// The values of podsapi.v1.ObjectKind.
const (
	kindNamespace = iota + 1
	kindNode
)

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
	// Its problem is nil once the server has sent the objects, or has refused to.
	firstAnswer health
	// Closed and replaced when the objects change.
	changed chan struct{}
}

type kindState struct {
	isWanted bool
	// Why the objects can be outdated, or are not known.
	problem error
	// The error for a missing object. It is made in advance, so that a read allocates nothing.
	notKnown error
}

func newObjectStore(options Options) objectStore {
	s := objectStore{
		objects: objects{namespaces: map[string]*Object{}}, pods: map[string]int{}, removed: map[string]bool{},
		firstAnswer: health{replaced: make(chan struct{})}, changed: make(chan struct{}),
	}
	s.kinds[kindNamespace] = kindState{isWanted: options.Namespaces, notKnown: fmt.Errorf("%w: set Options.Namespaces", ErrNotKnown)}
	s.kinds[kindNode] = kindState{isWanted: options.Node, notKnown: fmt.Errorf("%w: set Options.Node", ErrNotKnown)}
	if options.Namespaces || options.Node {
		s.firstAnswer.problem = errNotSent
		s.setProblems(errNotSent, false)
	}
	return s
}

func (s *objectStore) problem() error {
	if problem := s.kinds[kindNamespace].problem; problem != nil {
		return problem
	}
	return s.kinds[kindNode].problem
}

func (s *objectStore) setProblem(kind int, problem error) {
	state := &s.kinds[kind]
	if !state.isWanted {
		return
	}
	state.problem = problem
	if problem == nil {
		state.notKnown = fmt.Errorf("%w: the server has not sent this object", ErrNotKnown)
	} else {
		state.notKnown = fmt.Errorf("%w: %w", ErrNotKnown, problem)
	}
}

// setProblems sets the problem of both kinds. isAnswer says whether the wait for the first sync ends with it.
func (s *objectStore) setProblems(problem error, isAnswer bool) {
	s.setProblem(kindNamespace, problem)
	s.setProblem(kindNode, problem)
	if isAnswer {
		s.firstAnswer.set(nil, false)
	} else if s.firstAnswer.problem != nil {
		s.firstAnswer.set(problem, false)
	}
}

func (s *objectStore) put(kind int, object *Object) {
	if kind == kindNode {
		if !object.equal(s.node) {
			s.node = object
			s.notify()
		}
		return
	}
	delete(s.removed, object.Name)
	if !object.equal(s.namespaces[object.Name]) {
		s.namespaces[object.Name] = object
		s.notify()
	}
}

func (s *objectStore) remove(kind int, name string) {
	switch {
	case kind == kindNode:
		s.node = nil
		s.notify()
	case s.namespaces[name] == nil:
	case s.pods[name] > 0:
		s.removed[name] = true
	default:
		delete(s.namespaces, name)
		delete(s.removed, name)
		s.notify()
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
}

func (s *objectStore) notify() {
	close(s.changed)
	s.changed = make(chan struct{})
}
