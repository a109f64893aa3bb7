// Package attributes describes the container that has written a log, with OpenTelemetry's names.
package attributes

import (
	"cmp"
	"log/slog"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"pods-api/clients/go/podsapi"
)

// Fields is the field mask. The cache adds what the library needs, such as the names, IDs and images of containers.
// It selects single annotations, because others can be large, and can have passwords.
var Fields = []string{
	"metadata.labels", "metadata.ownerReferences", "metadata.creationTimestamp", "metadata.generation", "spec.nodeName",
	"metadata.annotations.`resource.opentelemetry.io/service.name`",
	"metadata.annotations.`resource.opentelemetry.io/service.namespace`",
	"metadata.annotations.`resource.opentelemetry.io/service.version`",
	"metadata.annotations.`resource.opentelemetry.io/service.instance.id`",
	"metadata.annotations.`resource.opentelemetry.io/deployment.environment.name`",
}

// The attributes for the name and the UID of each kind of workload.
var workloadKeys = map[string]struct{ name, uid string }{
	"CronJob":     {"k8s.cronjob.name", "k8s.cronjob.uid"},
	"DaemonSet":   {"k8s.daemonset.name", "k8s.daemonset.uid"},
	"Deployment":  {"k8s.deployment.name", "k8s.deployment.uid"},
	"Job":         {"k8s.job.name", "k8s.job.uid"},
	"ReplicaSet":  {"k8s.replicaset.name", "k8s.replicaset.uid"},
	"StatefulSet": {"k8s.statefulset.name", "k8s.statefulset.uid"},
}

// Append appends the attributes of the log with this path. If some are not known, "shipper.error" says why.
func Append(attrs []slog.Attr, pods *podsapi.Cache, images *Images, path string) []slog.Attr {
	found, ok := pods.ByLogPath(path)
	if !ok {
		return append(attrs, slog.String("shipper.error", "the pod is not known"))
	}
	r := resource{attrs}
	r.addPod(found.Pod)
	r.addContainer(found, images.of(found))
	if namespace, err := pods.NamespaceOf(found.Pod); r.check(err) {
		r.addLabels("k8s.namespace.label.", namespace.Labels)
	}
	if node, err := pods.Node(); r.check(err) {
		r.add("k8s.node.uid", string(node.UID))
		r.addLabels("k8s.node.label.", node.Labels)
	}
	if uid, err := pods.ClusterUID(); r.check(err) {
		r.add("k8s.cluster.uid", string(uid))
	}

	// A pod can set attributes with its annotations.
	for key, value := range found.Pod.Annotations {
		if name, ok := strings.CutPrefix(key, "resource.opentelemetry.io/"); ok && !isReserved(name) {
			r.replace(name, value)
		}
	}
	return r.attrs
}

// isReserved reports whether an attribute says where a line comes from. Backends route by these, so a pod that could set
// them could send its lines to another tenant.
func isReserved(name string) bool {
	return strings.HasPrefix(name, "k8s.") || strings.HasPrefix(name, "container.") || strings.HasPrefix(name, "shipper.")
}

type resource struct{ attrs []slog.Attr }

func (r *resource) addPod(pod *corev1.Pod) {
	r.add("k8s.namespace.name", pod.Namespace)
	r.add("k8s.pod.name", pod.Name)
	r.add("k8s.pod.uid", string(pod.UID))
	r.add("k8s.node.name", pod.Spec.NodeName)
	if created := pod.CreationTimestamp; !created.IsZero() {
		r.add("k8s.pod.start_time", created.UTC().Format(time.RFC3339))
	}
	r.addLabels("k8s.pod.label.", pod.Labels)

	kind, workload := podsapi.Workload(pod)
	if owner := metav1.GetControllerOfNoCopy(pod); owner != nil {
		if keys, ok := workloadKeys[owner.Kind]; ok {
			r.add(keys.name, owner.Name)
			r.add(keys.uid, string(owner.UID))
		}
		if keys, ok := workloadKeys[kind]; ok && kind != owner.Kind {
			r.add(keys.name, workload)
		}
	}
	r.add("service.namespace", pod.Namespace)
	r.add("service.name", cmp.Or(pod.Labels["app.kubernetes.io/instance"], pod.Labels["app.kubernetes.io/name"], workload))
}

// addContainer leaves out the image if it is empty.
func (r *resource) addContainer(found podsapi.Match, image string) {
	pod := found.Pod
	r.add("k8s.container.name", found.ContainerName)
	r.add("container.id", found.ContainerID)
	r.add("service.instance.id", pod.Namespace+"."+pod.Name+"."+found.ContainerName)
	repository, tag, version := splitImage(image)
	r.add("service.version", cmp.Or(pod.Labels["app.kubernetes.io/version"], version))
	if image != "" {
		r.add("container.image.name", repository)
		r.attrs = append(r.attrs, slog.Any("container.image.tags", []string{cmp.Or(tag, "latest")}))
	}
}

// splitImage reads REPOSITORY[:TAG][@DIGEST]. The version is all that follows the repository.
func splitImage(image string) (repository, tag, version string) {
	repository, _, _ = strings.Cut(image, "@")
	// A colon before the last slash begins the port of a registry.
	if colon := strings.LastIndexByte(repository, ':'); colon > strings.LastIndexByte(repository, '/') {
		repository, tag = repository[:colon], repository[colon+1:]
	}
	return repository, tag, strings.TrimLeft(image[len(repository):], ":@")
}

// add leaves out an empty value.
func (r *resource) add(key, value string) {
	if value != "" {
		r.attrs = append(r.attrs, slog.String(key, value))
	}
}

// addLabels keeps empty values, because a label such as node-role.kubernetes.io/worker has none.
func (r *resource) addLabels(prefix string, labels map[string]string) {
	for key, value := range labels {
		r.attrs = append(r.attrs, slog.String(prefix+key, value))
	}
}

func (r *resource) replace(key, value string) {
	r.attrs = slices.DeleteFunc(r.attrs, func(attr slog.Attr) bool { return attr.Key == key })
	r.add(key, value)
}

// check reports whether an object is known. If not, a reader must be able to tell that from an object without labels.
func (r *resource) check(err error) bool {
	if err != nil {
		r.replace("shipper.error", err.Error())
	}
	return err == nil
}
