package attributes

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"pods-api/clients/go/podsapi"
)

// imagesOf has no handler, so a test decides when it notes a change.
func imagesOf(pods *podsapi.Cache, reported ...podsapi.Container) *Images {
	containers, _ := podsapi.NewFakeContainerCache(pods, reported...)
	return &Images{containers: containers, histories: map[types.UID]history{}}
}

func idOf(run int32) string { return strings.Repeat(fmt.Sprint(run), 64) }

// podWith returns a pod with this image in its spec, and this run as the newest one.
func podWith(image string, run int32) *corev1.Pod {
	status := corev1.ContainerStatus{Name: "main", ContainerID: "containerd://" + idOf(run), RestartCount: run}
	if run > 0 {
		status.LastTerminationState.Terminated = &corev1.ContainerStateTerminated{ContainerID: "containerd://" + idOf(run-1)}
	}
	return &corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{Namespace: "shop", Name: "web", UID: "1"},
		Spec:       corev1.PodSpec{Containers: []corev1.Container{{Name: "main", Image: image}}},
		Status:     corev1.PodStatus{ContainerStatuses: []corev1.ContainerStatus{status}},
	}
}

func imageOfRun(images *Images, run int) string {
	found, _ := images.containers.Pods().ByLogPath(fmt.Sprintf("/var/log/pods/shop_web_1/main/%d.log", run))
	return images.of(found)
}

// expectImages checks the image of each run, from the first one on.
func expectImages(t *testing.T, images *Images, want ...string) {
	t.Helper()
	var got []string
	for run := range want {
		got = append(got, imageOfRun(images, run))
	}
	if !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestRunHasTheImageThatTheRuntimeReports(t *testing.T) {
	pods, _ := podsapi.NewFakeCache(podWith("web:2", 1))
	expectImages(t, imagesOf(pods, podsapi.Container{ID: idOf(0), PodUID: "1", Name: "main", Image: "web:1"}), "web:1", "web:2")
}

func TestRunHasNoImageIfTheSpecHasChangedSinceItsStart(t *testing.T) {
	pods, writer := podsapi.NewFakeCache()
	images := imagesOf(pods)
	put := func(image string, run int32) {
		writer.Put(podWith(image, run))
		images.note(podWith(image, run))
	}
	put("web:1", 1)
	expectImages(t, images, "web:1", "web:1")
	writer.Put(podWith("web:2", 1))
	expectImages(t, images, "", "")
	put("web:2", 1)
	expectImages(t, images, "", "")
	put("web:2", 2)
	put("web:2", 3)
	expectImages(t, images, "", "", "web:2", "web:2")
	put("web:1", 3)
	put("web:1", 4)
	writer.Delete("1")
	images.forgetEvictedPods()
	expectImages(t, images, "", "", "", "", "web:1")
}

func TestHistoryEndsWhenTheCacheNoLongerFindsThePod(t *testing.T) {
	pods, _ := podsapi.NewFakeCache()
	images := imagesOf(pods)
	images.note(podWith("web:1", 0))
	images.forgetEvictedPods()
	if len(images.histories) != 0 {
		t.Error("the history is still there")
	}
}

func TestReplacedRunHasNoImageIfThePodWasEditedBeforeTheStart(t *testing.T) {
	pod := podWith("web:2", 1)
	pods, writer := podsapi.NewFakeCache()
	expect := func(generation int64, want ...string) {
		t.Helper()
		pod.Generation = generation
		writer.Put(pod)
		expectImages(t, imagesOf(pods), want...)
	}
	expect(1, "web:2", "web:2")
	expect(2, "", "web:2")
	pod.DeletionTimestamp = new(metav1.Now())
	expect(2, "web:2", "web:2")

	// The next run waits for its image.
	status := &pod.Status.ContainerStatuses[0]
	status.LastTerminationState.Terminated.ContainerID = status.ContainerID
	expect(3, "", "")
}

func TestHandlerNotesAChange(t *testing.T) {
	pods, writer := podsapi.NewFakeCache(podWith("web:1", 0))
	containers, _ := podsapi.NewFakeContainerCache(pods)
	images := FollowImages(t.Context(), containers)
	waitForHandler := func(image string) {
		t.Helper()
		for deadline := time.Now().Add(time.Minute); time.Now().Before(deadline); time.Sleep(time.Millisecond) {
			images.mutex.RLock()
			last := images.histories["1"].last
			images.mutex.RUnlock()
			if last != nil && imageInSpec(last, "main") == image {
				return
			}
		}
		t.Fatal("the handler has not got", image)
	}
	waitForHandler("web:1")
	writer.Put(podWith("web:2", 0))
	waitForHandler("web:2")
	expectImages(t, images, "")
}
