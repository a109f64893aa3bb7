package podsapi

import (
	"slices"
	"time"

	"k8s.io/apimachinery/pkg/types"
)

// Pods and namespaces come in two streams, so a new pod can arrive a moment before its namespace.
const maxNamespaceWait = time.Second

// waitingPods has the new pods that the handlers get only after their namespaces. Reads find them at once.
type waitingPods struct {
	isEnabled bool
	// In the order of their numbers.
	pods       []waitingPod
	lastNumber int
}

type waitingPod struct {
	uid    types.UID
	number int
	until  time.Time
}

func (w *waitingPods) add(uid types.UID) {
	w.lastNumber++
	w.pods = append(w.pods, waitingPod{uid, w.lastNumber, time.Now().Add(maxNamespaceWait)})
}

func (w *waitingPods) has(uid types.UID) bool {
	return slices.ContainsFunc(w.pods, func(pod waitingPod) bool { return pod.uid == uid })
}

// remove reports whether the pod has been waiting.
func (w *waitingPods) remove(uid types.UID) bool {
	before := len(w.pods)
	w.pods = slices.DeleteFunc(w.pods, func(pod waitingPod) bool { return pod.uid == uid })
	return len(w.pods) < before
}

// endInitialPods ends the initial pods of a handler, after those that wait now.
func (w *waitingPods) endInitialPods(q *queue) {
	if len(w.pods) == 0 {
		q.endInitialPods()
	} else {
		q.lastWaitingInitial = w.lastNumber
	}
}

// releaseWaiting reports the pods that need not wait any longer. If others are left, it returns when the first is due.
func (s *store) releaseWaiting() (next time.Time, stillWait bool) {
	w := &s.waiting
	var left []waitingPod
	for _, waiting := range w.pods {
		pod := s.uids[waiting.uid].pod
		if s.objects.expectsNamespaceOf(pod) && time.Now().Before(waiting.until) {
			left = append(left, waiting)
		} else {
			s.report(change{pod: pod})
		}
	}
	w.pods = left

	for q := range s.queues {
		if q.lastWaitingInitial != 0 && (len(left) == 0 || left[0].number > q.lastWaitingInitial) {
			q.endInitialPods()
		}
	}
	if len(left) == 0 {
		return time.Time{}, false
	}
	return left[0].until, true
}
