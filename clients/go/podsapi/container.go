package podsapi

import (
	"google.golang.org/protobuf/encoding/protowire"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
)

// A Container is a container or a pod sandbox. It appears with its cgroup, and the other facts follow. A very short one
// may never get them.
type Container struct {
	_ struct{}
	// ID has no scheme such as "containerd://".
	ID     string
	PodUID types.UID
	// Name is empty for a sandbox, and until the runtime has reported the container.
	Name    string
	Sandbox bool
	// Removed means that the cgroup no longer exists.
	Removed bool
	// CgroupPath is below the node's cgroup mount.
	CgroupPath string
	// CgroupIDs has the ID of its cgroup, and then those of the cgroups below it. It is empty with cgroup v1.
	CgroupIDs []uint64
	// PID is the first process, in the node's PID namespace. It is 0 unless that process runs.
	PID int
	// The inode numbers of the namespaces of that process, or 0 for those of the node.
	MountNamespace, NetworkNamespace, PIDNamespace uint64
	// Image is what the pod's spec named when the container was created. It is empty if the runtime does not report
	// that: see [ContainerMatch.Image].
	Image string
}

// A ContainerMatch is what a key identifies. All readers of a cache share the pod and the container, so do not change them.
type ContainerMatch struct {
	_   struct{}
	Pod *corev1.Pod
	// Container is nil if the key identifies only the pod.
	Container *Container
}

// Image returns the container's image, as the pod's spec names it. It is empty for a sandbox, and until the container has its
// name.
//
// After "kubectl set image", the old container keeps its image, if the runtime reports it. containerd 2 and some
// builds of 1.7 do. containerd 1.6 does not, so there each container has the image that is in the spec now.
func (m ContainerMatch) Image() string {
	if m.Container == nil || m.Container.Name == "" {
		return ""
	}
	if m.Container.Image != "" {
		return m.Container.Image
	}
	if spec := ContainerSpec(m.Pod, m.Container.Name); spec != nil {
		return spec.Image
	}
	return ""
}

// The values of podsapi.v1.ContainerEvent.Type.
const (
	containerUpdated = iota + 1
	containerRemoved
	containersSynced
)

// removed returns a copy without the keys that the kernel reuses.
func (c Container) removed() *Container {
	c.Removed, c.PID, c.MountNamespace, c.NetworkNamespace, c.PIDNamespace = true, 0, 0, 0, 0
	return &c
}

func decodeContainerEvent(message []byte) (kind int, c *Container, err error) {
	var encoded, cgroups []byte
	if err := (fields{1: &kind, 2: &encoded}).decode(message); err != nil {
		return 0, nil, err
	}
	c = &Container{Removed: kind == containerRemoved}
	err = fields{
		1: &c.ID, 2: (*string)(&c.PodUID), 3: &c.Name, 4: &c.Sandbox, 5: &c.CgroupPath, 6: &cgroups, 7: &c.PID,
		8: &c.MountNamespace, 9: &c.NetworkNamespace, 10: &c.PIDNamespace, 11: &c.Image,
	}.decode(encoded)
	for len(cgroups) > 0 {
		id, length := protowire.ConsumeVarint(cgroups)
		if length < 0 {
			return 0, nil, protowire.ParseError(length)
		}
		c.CgroupIDs, cgroups = append(c.CgroupIDs, id), cgroups[length:]
	}
	return kind, c, err
}
