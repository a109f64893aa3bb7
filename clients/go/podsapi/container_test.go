//go:build go1.26

package podsapi

import (
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
)

func podWithUID(uid types.UID) *corev1.Pod {
	return &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: string(uid), UID: uid}}
}

func named(m ContainerMatch, ok bool) string {
	switch {
	case !ok:
		return ""
	case m.Container == nil:
		return m.Pod.Name
	}
	return m.Pod.Name + "/" + m.Container.Name
}

func TestKeyNamesOnlyWhatItIdentifies(t *testing.T) {
	pods, _ := NewFakeCache(podWithUID("web"), podWithUID("debug"))
	c, writer := NewFakeContainerCache(pods,
		Container{ID: "0123456789ab00", PodUID: "web", Sandbox: true, NetworkNamespace: 1, PIDNamespace: 2},
		Container{ID: "0123456789ab11", PodUID: "web", Name: "a", CgroupIDs: []uint64{7}, MountNamespace: 3, PIDNamespace: 4})
	equal(t, named(c.ByNetworkNamespace(1)), "web")
	equal(t, named(c.ByNetworkNamespace(0)), "")
	equal(t, named(c.ByPIDNamespace(2)), "web")
	equal(t, named(c.ByPIDNamespace(4)), "web/a")
	equal(t, named(c.ByID("0123456789ab")), "")
	equal(t, named(c.ByID("containerd://0123456789ab1")), "web/a")
	equal(t, testing.AllocsPerRun(10, func() { c.Resolve(t.Context(), 7); c.ByMountNamespace(3) }), 0)
	writer.Put(Container{ID: "b", PodUID: "web", Name: "b", PIDNamespace: 4})
	writer.Put(Container{ID: "c", PodUID: "debug", Name: "c", MountNamespace: 3})
	equal(t, named(c.ByPIDNamespace(4)), "web")
	equal(t, named(c.ByMountNamespace(3)), "")
}

// The model reuses five inodes at once, and loses the events while it is disconnected.
func TestModelOfContainersHasNoWrongAnswer(t *testing.T) {
	for seed := range uint64(20) {
		synctest.Test(t, func(t *testing.T) {
			random := rand.New(rand.NewPCG(seed, 0))
			pods, _ := NewFakeCache(podWithUID("p"))
			c, writer := NewFakeContainerCache(pods)
			running, handled, lastSeen := map[string]*Container{}, map[string]*Container{}, map[uint64]time.Time{}
			go c.Handle(t.Context(), ContainerHandler{
				OnUpdate: func(c *Container) { handled[c.ID] = c }, OnRemove: func(c *Container) { delete(handled, c.ID) },
			})
			var owners [6]string
			for cgroup := uint64(1); cgroup < 300; cgroup++ {
				time.Sleep(time.Second)
				inode, id := 1+random.Uint64N(5), fmt.Sprint(cgroup)
				delete(running, owners[inode])
				running[id] = &Container{ID: id, Name: id, PodUID: "p", CgroupIDs: []uint64{cgroup}, MountNamespace: inode}
				switch turns := random.IntN(8) == 0; {
				case c.Stale() == nil && turns:
					writer.SetStale(errors.New("disconnected"))
				case c.Stale() == nil:
					writer.Remove(owners[inode])
					writer.Put(*running[id])
				case turns:
					c.sync(running)
				}
				owners[inode] = id
				synctest.Wait()
				for _, container := range running {
					expected := ""
					if c.Stale() == nil {
						expected, lastSeen[container.CgroupIDs[0]] = "p/"+container.ID, time.Now()
						equal(t, handled[container.ID] != nil && len(handled) == len(running), true)
					}
					equal(t, named(c.ByMountNamespace(container.MountNamespace)), expected)
				}
				maps.DeleteFunc(lastSeen, func(_ uint64, at time.Time) bool { return time.Since(at) > retention })
				for cgroup := range lastSeen {
					equal(t, named(c.ByCgroupID(cgroup)), fmt.Sprint("p/", cgroup))
				}
				equal(t, len(c.store.cgroups) < 80 && len(c.store.ids) < 80, true)
			}
		})
	}
}

func TestKubeletHasNoContainers(t *testing.T) {
	server := serveCalls(t, func([]byte) ([]byte, error) { return nil, status.Error(codes.Unimplemented, "unknown service") })
	equal(t, errors.Is(StartContainerCache(t.Context(), Options{Socket: server.socket}).WaitForSync(t.Context()), ErrNoContainers), true)
}

func TestPodHasItsContainersAndEachItsImage(t *testing.T) {
	pod := podWithUID("web")
	pod.Spec.Containers, pod.Spec.InitContainers = []corev1.Container{{Name: "a", Image: "a:1"}}, []corev1.Container{{Name: "b", Image: "b:1"}}
	pods, _ := NewFakeCache(pod)
	c, writer := NewFakeContainerCache(pods, Container{ID: "2", PodUID: "web", Name: "b"}, Container{ID: "1", PodUID: "web", Name: "a"},
		Container{ID: "0", PodUID: "web", Sandbox: true}, Container{ID: "3", PodUID: "web", Name: "a"}, Container{ID: "4", PodUID: "other"},
		Container{ID: "5", PodUID: "web", Name: "a", Image: "a:0"})
	writer.Remove("3")
	var images []string
	for _, container := range c.ContainersOf("web") {
		found, _ := c.ByID(container.ID)
		images = append(images, found.Image())
	}
	equal(t, fmt.Sprintf("%q", images), `["" "a:1" "b:1" "a:0"]`)
}

func TestStreamHasTheImageOfAContainer(t *testing.T) {
	_, container, err := decodeContainerEvent([]byte(integerField(1, containerUpdated) + textField(2, textField(11, "a:0"))))
	equal(t, err == nil && container.Image == "a:0", true)
}

func TestWorkloadFollowsTheNamesOfControllers(t *testing.T) {
	for _, c := range [][3]string{
		{"ReplicaSet", "web-5d", "Deployment web"}, {"ReplicaSet", "web-2", "ReplicaSet web-2"}, {"Node", "n", "Pod p"},
		{"Job", "a-b-29977200", "CronJob a-b"}, {"Job", "a-20261231", "Job a-20261231"}, {"StatefulSet", "db", "StatefulSet db"},
		{"ReplicaSet", "shop-7c", "Rollout shop"}, {"ReplicationController", "api-3", "DeploymentConfig api"},
		{"ReplicationController", "db-3", "ReplicationController db-3"},
	} {
		pod, isController := podWithUID("p"), true
		pod.Labels = map[string]string{"pod-template-hash": "5d", "rollouts-pod-template-hash": "7c", "deploymentconfig": "api"}
		pod.OwnerReferences = []metav1.OwnerReference{{Kind: c[0], Name: c[1], Controller: &isController}}
		kind, name := Workload(pod)
		equal(t, kind+" "+name, c[2])
	}
}
