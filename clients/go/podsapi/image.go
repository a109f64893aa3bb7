package podsapi

import (
	"cmp"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
)

const (
	// The paths of the images in the spec.
	imageFields = "spec.containers.name,spec.containers.image,spec.initContainers.name,spec.initContainers.image," +
		"spec.ephemeralContainers.name,spec.ephemeralContainers.image"
	// The paths that show a change which the cache has not seen in its order.
	statusImageFields = "metadata.generation,status.containerStatuses.image,status.initContainerStatuses.image"
)

// Image returns the container's image, as the pod's spec named it when the container started. It is empty for a sandbox, and
// until the container has its name. The cache adds the fields for it to a field mask that has room for them.
//
// If the spec had changed before the cache saw the pod, this can be the name in the status. That needs metadata.generation,
// which pods have from Kubernetes 1.33 on.
func (m ContainerMatch) Image() string {
	if m.Container == nil || m.Container.Name == "" {
		return ""
	}
	return cmp.Or(m.replacedImage, imageInSpec(m.Pod, m.Container.Name))
}

func imageInSpec(pod *corev1.Pod, name string) string {
	for _, containers := range [][]corev1.Container{pod.Spec.Containers, pod.Spec.InitContainers} {
		for i := range containers {
			if containers[i].Name == name {
				return containers[i].Image
			}
		}
	}
	for i := range pod.Spec.EphemeralContainers {
		if container := &pod.Spec.EphemeralContainers[i]; container.Name == name {
			return container.Image
		}
	}
	return ""
}

// findReplacedImages notes the containers whose image is not that of the spec. After "kubectl set image", the spec has the new
// image while the old container still runs. The pod's last state, old, can be nil.
func (e *entry) findReplacedImages(old *entry) {
	for i := range e.containers {
		c := &e.containers[i]
		wanted, reported := imageInSpec(e.pod, c.name), e.imageInStatus(c.id)
		// The container can also arrive before the spec that it was made from.
		if wanted == "" || shortImageName(reported) == shortImageName(wanted) {
			continue
		}
		var image string
		if old != nil {
			image = old.imageOf(c.id)
		} else if e.pod.Generation > 1 && !strings.Contains(reported, "sha256:") && !strings.Contains(wanted, "@") {
			// The change can have come before the cache. A hash cannot be compared with a name.
			image = reported
		}
		if image != wanted {
			c.replacedImage = image
		}
	}
}

// imageOf returns the image of a container that the entry knows.
func (e *entry) imageOf(id string) string {
	i := slices.IndexFunc(e.containers, func(c container) bool { return c.id == id })
	if i < 0 {
		return ""
	}
	return cmp.Or(e.containers[i].replacedImage, imageInSpec(e.pod, e.containers[i].name))
}

// replacedImage returns the image of a container, if the spec now has another one.
func (e *entry) replacedImage(id string) string {
	for i := range e.containers {
		if c := &e.containers[i]; c.replacedImage != "" && c.id == id {
			return c.replacedImage
		}
	}
	return ""
}

func (e *entry) imageInStatus(id string) string {
	for status := range e.statuses() {
		if withoutScheme(status.ContainerID) == id {
			return status.Image
		}
	}
	return ""
}

// shortImageName leaves out the registry and the path, because runtimes report "nginx" as "docker.io/library/nginx:latest".
func shortImageName(image string) string {
	return strings.TrimSuffix(image[strings.LastIndexByte(image, '/')+1:], ":latest")
}
