package podsapi

import (
	"container/list"
	"time"

	"k8s.io/apimachinery/pkg/types"
)

// The server asks the API server for the namespace of a new pod, so the pod arrives a moment before it.
const maxNamespaceWait = time.Second

// waitingPods has the new pods that the handlers get only after their namespaces. Reads find them at once.
type waitingPods struct {
	isEnabled bool
	// Of waitingPod, in the order of their numbers.
	pods       list.List
	elements   map[types.UID]*list.Element
	lastNumber int
}

type waitingPod struct {
	uid    types.UID
	number int
	until  time.Time
}

func (w *waitingPods) add(uid types.UID) {
	if w.elements == nil {
		w.elements = map[types.UID]*list.Element{}
	}
	w.lastNumber++
	w.elements[uid] = w.pods.PushBack(waitingPod{uid, w.lastNumber, time.Now().Add(maxNamespaceWait)})
}

func (w *waitingPods) has(uid types.UID) bool { return w.elements[uid] != nil }

// remove reports whether the pod has been waiting.
func (w *waitingPods) remove(uid types.UID) bool {
	element := w.elements[uid]
	if element == nil {
		return false
	}
	w.pods.Remove(element)
	delete(w.elements, uid)
	if len(w.elements) == 0 {
		// All pods of the first sync can have waited, and a map never shrinks.
		w.elements = nil
	}
	return true
}

func (w *waitingPods) first() (waitingPod, bool) {
	if w.pods.Len() == 0 {
		return waitingPod{}, false
	}
	return w.pods.Front().Value.(waitingPod), true
}

func (w *waitingPods) uids() (uids []types.UID) {
	for element := w.pods.Front(); element != nil; element = element.Next() {
		uids = append(uids, element.Value.(waitingPod).uid)
	}
	return uids
}

// endInitialPods ends the initial pods of a handler, after those that wait now.
func (w *waitingPods) endInitialPods(q *queue) {
	if w.pods.Len() == 0 {
		q.endInitialPods()
	} else {
		q.lastWaitingInitial = w.lastNumber
	}
}

// release reports a pod that has been waiting.
func (s *store) release(uid types.UID) {
	s.waiting.remove(uid)
	s.report(change{pod: s.uids[uid].pod})
}

func (s *store) releaseUnlessExpecting(uid types.UID) {
	if !s.objects.expectsNamespaceOf(s.uids[uid].pod) {
		s.release(uid)
	}
}

// releaseOverdue reports the pods whose time is up. If others are left, it returns when the first is due.
func (s *store) releaseOverdue() (next time.Time, stillWait bool) {
	first, stillWait := s.waiting.first()
	for stillWait && !time.Now().Before(first.until) {
		s.release(first.uid)
		first, stillWait = s.waiting.first()
	}

	for q := range s.queues {
		if q.lastWaitingInitial != 0 && (!stillWait || first.number > q.lastWaitingInitial) {
			q.endInitialPods()
		}
	}
	return first.until, stillWait
}
