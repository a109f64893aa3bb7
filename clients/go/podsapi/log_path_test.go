//go:build go1.26

package podsapi

import (
	"cmp"
	"log/slog"
	"os"
	"regexp"
	"strconv"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
)

func TestTableOfLogPaths(t *testing.T) {
	repeated := regexp.MustCompile(`\{(\w+)\*(\d+)\}`)
	table := repeated.ReplaceAllStringFunc(string(must(os.ReadFile("testdata/log_paths.txt"))), func(text string) string {
		parts := repeated.FindStringSubmatch(text)
		return strings.Repeat(parts[1], must(strconv.Atoi(parts[2])))
	})
	c, writer := NewFakeCache()
	for line := range strings.Lines(table) {
		switch words := strings.Fields(line); {
		case len(words) == 0 || words[0] == "#":
		case words[0] == "pod":
			p := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: words[1], Name: words[2], UID: types.UID(words[3])}}
			for i, container := range words[4:] {
				name, ids, _ := strings.Cut(container, "=")
				for run, id := range strings.Split(ids, ",") {
					status := corev1.ContainerStatus{Name: name, ContainerID: "containerd://" + id, RestartCount: int32(run)}
					p.Status.ContainerStatuses = append(p.Status.ContainerStatuses[:i], status)
					writer.Put(p)
				}
			}
		default:
			m, ok := c.ByLogPath(words[0])
			uid := "-"
			if ok {
				uid = string(m.Pod.UID)
			}
			equal(t, [...]string{words[0], uid, cmp.Or(m.ContainerName, "-"), cmp.Or(m.ContainerID, "-")}, [4]string(words))
			equal(t, testing.AllocsPerRun(100, func() { c.ByLogPath(words[0]) }), 0)
		}
	}
}

func TestStatusShowsTheRunsOfItsTwoIDs(t *testing.T) {
	state := func(id, last string, restarts int32) *corev1.Pod {
		return pod("a", func(p *corev1.Pod) {
			ended := corev1.ContainerState{Terminated: &corev1.ContainerStateTerminated{ContainerID: last}}
			p.Status.ContainerStatuses = []corev1.ContainerStatus{{Name: "main", ContainerID: id, RestartCount: restarts, LastTerminationState: ended}}
		})
	}
	runs := func(c *Cache) (ids [3]string) {
		for run := range ids {
			m, _ := c.ByLogPath("shop_web_a/main/" + strconv.Itoa(run) + ".log")
			ids[run] = m.ContainerID
		}
		return ids
	}
	equal(t, runs(set(newCache(Options{}), state("c", "b", 2))), [...]string{"", "b", "c"})
	// The container waits for its next run.
	equal(t, runs(set(newCache(Options{}), state("b", "b", 1))), [...]string{"", "b", ""})
	// The kubelet has lost the container, and may have counted a restart for that.
	equal(t, runs(set(newCache(Options{}), state("", "b", 2))), [...]string{"", "", ""})
	equal(t, runs(set(set(newCache(Options{}), state("b", "", 1)), state("b", "", 2))), [...]string{"", "b", ""})

	c := newCache(Options{})
	c.sync([]*entry{{pod: state("c", "", 0)}}, hiddenBy("uid=0,fields=metadata+status.containerStatuses.containerID"), slog.New(slog.DiscardHandler))
	equal(t, runs(c), [...]string{"", "", ""})
}

func TestContainersOfAllKindsAreFoundByTheirNames(t *testing.T) {
	p := &corev1.Pod{}
	p.Spec.Containers, p.Spec.InitContainers = []corev1.Container{{Name: "a"}}, []corev1.Container{{Name: "b"}}
	p.Spec.EphemeralContainers = []corev1.EphemeralContainer{{EphemeralContainerCommon: corev1.EphemeralContainerCommon{Name: "c"}}}
	p.Status.ContainerStatuses, p.Status.InitContainerStatuses = []corev1.ContainerStatus{{Name: "a"}}, []corev1.ContainerStatus{{Name: "b"}}
	p.Status.EphemeralContainerStatuses = []corev1.ContainerStatus{{Name: "c"}}
	for _, name := range []string{"a", "b", "c"} {
		equal(t, ContainerSpec(p, name).Name+ContainerStatus(p, name).Name, name+name)
	}
	equal(t, ContainerSpec(p, "d") == nil && ContainerStatus(p, "d") == nil, true)
}
