package podsapi

import (
	"cmp"
	"strings"

	corev1 "k8s.io/api/core/v1"
)

const (
	// The paths of the images in the spec.
	imageFields = "spec.containers.name,spec.containers.image,spec.initContainers.name,spec.initContainers.image," +
		"spec.ephemeralContainers.name,spec.ephemeralContainers.image"
	// The paths that show which image a container has.
	statusImageFields = "status.containerStatuses.image,status.containerStatuses.imageID," +
		"status.initContainerStatuses.image,status.initContainerStatuses.imageID"
)

// Image returns the container's image, as the pod's spec names it. It is empty for a sandbox, and until the container has its
// name. The cache adds the fields for it to a field mask that has room for them.
//
// After "kubectl set image", the old container keeps its image if the cache has seen that image in both the spec and the status.
// Otherwise, such as when the cache starts after the change, it gets the new one.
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
	if old == nil {
		return
	}
	for i := range e.containers {
		c := &e.containers[i]
		image := cmp.Or(old.replacedImage(c.id), old.confirmedImage(c))
		if image != imageInSpec(e.pod, c.name) {
			c.replacedImage = image
		}
	}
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

// confirmedImage returns the image in the spec if the container's status has it, too. Neither is proof alone: a container can
// arrive before the spec that it was made from, and the status can have another tag of the same image.
func (e *entry) confirmedImage(c *container) string {
	image := imageInSpec(e.pod, c.name)
	for status := range e.statuses() {
		if withoutScheme(status.ContainerID) == c.id && hasImage(status, image) {
			return image
		}
	}
	return ""
}

func hasImage(status *corev1.ContainerStatus, image string) bool {
	if _, digest, ok := strings.Cut(image, "@"); ok {
		return strings.HasSuffix(status.ImageID, digest)
	}
	return withoutDefaults(status.Image) == withoutDefaults(image)
}

// withoutDefaults removes what a runtime adds: it reports "nginx" as "docker.io/library/nginx:latest".
func withoutDefaults(image string) string {
	image = strings.TrimPrefix(image, "docker.io/")
	image = strings.TrimPrefix(image, "library/")
	return strings.TrimSuffix(image, ":latest")
}
