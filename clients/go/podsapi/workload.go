package podsapi

import (
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// Workload returns the kind and the name of what runs a pod, such as "Deployment" and "web". A pod without a controller,
// and a static pod, is its own workload. It needs metadata.ownerReferences and metadata.labels, which a cache adds to
// its mask.
//
// It asks no server, but follows the names that controllers give, also those of Argo Rollouts and OpenShift. So it takes
// every Job whose name ends with eight digits that could be a recent time for one of a CronJob.
func Workload(pod *corev1.Pod) (kind, name string) {
	owner := metav1.GetControllerOfNoCopy(pod)
	if owner == nil || owner.Kind == "Node" {
		return "Pod", pod.Name
	}
	if dash := strings.LastIndexByte(owner.Name, '-'); dash > 0 {
		switch base, suffix := owner.Name[:dash], owner.Name[dash+1:]; {
		case owner.Kind == "ReplicaSet" && suffix == pod.Labels["pod-template-hash"]:
			return "Deployment", base
		case owner.Kind == "ReplicaSet" && suffix == pod.Labels["rollouts-pod-template-hash"]:
			return "Rollout", base
		case owner.Kind == "ReplicationController" && base == pod.Labels["deploymentconfig"]:
			return "DeploymentConfig", base
		// The time is in minutes since 1970. A date such as 20261231 is lower.
		case owner.Kind == "Job" && len(suffix) == 8 && strings.Trim(suffix, "0123456789") == "" && suffix >= "26000000":
			return "CronJob", base
		}
	}
	return owner.Kind, owner.Name
}
