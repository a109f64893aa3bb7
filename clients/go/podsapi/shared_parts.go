package podsapi

import (
	"slices"

	corev1 "k8s.io/api/core/v1"
)

// If more different texts have been seen, the table of texts starts again.
const maxSharedTexts = 1024

// sharedParts lets the objects of a cache share what is equal in most of them. With a narrow field mask, that saves a
// quarter of the cache's memory.
type sharedParts struct {
	// A field mask usually leaves only the types and statuses of conditions.
	conditions [16][]corev1.PodCondition
	next       int
	texts      map[string]string
}

// inPod changes a pod that nobody else has yet. The pod stays equal.
func (s *sharedParts) inPod(pod *corev1.Pod) {
	pod.Namespace, pod.Spec.NodeName = s.text(pod.Namespace), s.text(pod.Spec.NodeName)
	s.inKeys(pod.Labels)
	s.inKeys(pod.Annotations)
	for i := range pod.OwnerReferences {
		owner := &pod.OwnerReferences[i]
		owner.APIVersion, owner.Kind = s.text(owner.APIVersion), s.text(owner.Kind)
	}
	pod.Status.Phase = corev1.PodPhase(s.text(string(pod.Status.Phase)))
	if len(pod.Status.Conditions) > 0 {
		pod.Status.Conditions = s.list(pod.Status.Conditions)
	}
}

func (s *sharedParts) inKeys(entries map[string]string) {
	for key, value := range entries {
		// An assignment also replaces the key.
		entries[s.text(key)] = value
	}
}

func (s *sharedParts) text(text string) string {
	if known, ok := s.texts[text]; ok {
		return known
	}
	if s.texts == nil || len(s.texts) >= maxSharedTexts {
		s.texts = map[string]string{}
	}
	s.texts[text] = text
	return text
}

func (s *sharedParts) list(conditions []corev1.PodCondition) []corev1.PodCondition {
	for _, known := range s.conditions {
		if slices.Equal(known, conditions) {
			return known
		}
	}
	// Without spare capacity, a reader's append cannot write to the list of another pod.
	conditions = slices.Clip(conditions)
	s.conditions[s.next] = conditions
	s.next = (s.next + 1) % len(s.conditions)
	return conditions
}
