package main

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/types/known/emptypb"
	"google.golang.org/protobuf/types/known/wrapperspb"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/tools/cache"
)

// A round says how many calls of each kind to make, how many containers to kill, and how many pods to create.
type round struct{ Calls, Exits, Pods int }

// timings has the microseconds of each kind of call or change: at pods-api, at the kubelet, and at an informer.
type timings map[string][3][]int64

func (t timings) add(kind string, server int, took time.Duration) {
	micros := t[kind]
	micros[server] = append(micros[server], took.Microseconds())
	t[kind] = micros
}

// latencies reads a round from each line of the standard input, and prints its timings.
func latencies(ctx context.Context) {
	servers, killed := [2]*grpc.ClientConn{dial(*socket), dial(*kubelet)}, 0
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		var planned round
		check(json.Unmarshal(lines.Bytes(), &planned))
		micros, pods := timings{}, decodedPods(ctx, dial(*socket))
		for range planned.Calls {
			timeCalls(ctx, micros, servers, pods)
		}

		watching, stop := context.WithCancel(ctx)
		watches := [3]chan event{watchEvents(watching, servers[0]), watchEvents(watching, servers[1]), informerEvents(watching)}
		// A watch that still syncs would delay the first change.
		time.Sleep(2 * time.Second)
		for left := planned.Exits; left > 0; killed++ {
			if pod := pods[killed%len(pods)]; strings.HasPrefix(pod.Name, "running-") && pod.Status.ContainerStatuses[0].Ready {
				timeExit(micros, watches, pod.Status.ContainerStatuses[0].ContainerID)
				left--
			}
		}
		for range planned.Pods {
			timeNewPod(ctx, micros, watches)
		}
		stop()
		check(json.NewEncoder(os.Stdout).Encode(micros))
	}
}

// timeCalls makes a get and a list at both servers, in a random order.
func timeCalls(ctx context.Context, micros timings, servers [2]*grpc.ClientConn, pods []corev1.Pod) {
	for _, turn := range rand.Perm(4) {
		time.Sleep(30*time.Millisecond + rand.N(50*time.Millisecond))
		request := []any{wrapperspb.String(string(pods[rand.N(len(pods))].UID)), &emptypb.Empty{}}[turn/2]
		start, kind := time.Now(), []string{"GetPod", "ListPods"}[turn/2]
		check(servers[turn%2].Invoke(ctx, "/v1alpha1.Pods/"+kind, request, &emptypb.Empty{}))
		micros.add(kind, turn%2, time.Since(start))
	}
}

func timeExit(micros timings, watches [3]chan event, id string) {
	// The kubelet restarts the last container meanwhile. It looks for exits once a second.
	time.Sleep(2*time.Second + rand.N(time.Second))
	start := kill(id[strings.Index(id, "//")+2:])
	hasEnded := func(state corev1.ContainerState) bool {
		return state.Terminated != nil && state.Terminated.ContainerID == id
	}
	showsExit := func(pod *corev1.Pod) bool {
		return slices.ContainsFunc(pod.Status.ContainerStatuses, func(status corev1.ContainerStatus) bool {
			return hasEnded(status.State) || hasEnded(status.LastTerminationState)
		})
	}
	for server, events := range watches {
		micros.add("exit", server, waitFor(events, "the exit of "+id, showsExit).Sub(start))
	}
}

// timeNewPod measures from the request that creates a pod until each watch has the pod, and until it has its IP.
func timeNewPod(ctx context.Context, micros timings, watches [3]chan event) {
	api := podClient("", "default")
	running, err := api.Get(ctx, "running-0", metav1.GetOptions{})
	check(err)
	time.Sleep(time.Second + rand.N(time.Second))
	start := time.Now()
	created, err := api.Create(ctx, &corev1.Pod{ObjectMeta: metav1.ObjectMeta{GenerateName: "new-"}, Spec: running.Spec}, metav1.CreateOptions{})
	check(err)
	for server, events := range watches {
		var first time.Time
		for hasIP := false; !hasIP; {
			at := waitFor(events, "the IP of "+created.Name, func(pod *corev1.Pod) bool {
				hasIP = pod.Status.PodIP != ""
				return pod.UID == created.UID
			})
			if first.IsZero() {
				first = at
				micros.add("new pod", server, at.Sub(start))
			}
			if hasIP {
				micros.add("IP", server, at.Sub(start))
			}
		}
	}
	check(api.Delete(ctx, created.Name, *metav1.NewDeleteOptions(1)))
	// The next pod must not wait for the runtime to stop this one.
	time.Sleep(3 * time.Second)
}

// An event is a state of a pod, and the time of its arrival.
type event struct {
	pod *corev1.Pod
	at  time.Time
}

const queuedEvents = 10_000

// waitFor returns when the next event with such a pod has arrived. The program fails if the server has lost it.
func waitFor(events chan event, what string, matches func(*corev1.Pod) bool) time.Time {
	timeout := time.After(time.Minute)
	for {
		select {
		case next := <-events:
			if matches(next.pod) {
				return next.at
			}
		case <-timeout:
			panic("a watch has not shown " + what + " within a minute")
		}
	}
}

// watchEvents follows a gRPC watch until ctx ends.
func watchEvents(ctx context.Context, connection *grpc.ClientConn) chan event {
	stream, events := watch(ctx, connection), make(chan event, queuedEvents)
	go func() {
		for message := (&wrapperspb.Int32Value{}); ; {
			err := stream.RecvMsg(message)
			if ctx.Err() != nil {
				return
			}
			check(err)
			next := event{&corev1.Pod{}, time.Now()}
			// The second field of a WatchPodsEvent is the pod.
			encoded, _ := protowire.ConsumeBytes(bytes.TrimPrefix(message.ProtoReflect().GetUnknown(), []byte{0x12}))
			check(next.pod.Unmarshal(encoded))
			events <- next
		}
	}()
	return events
}

// informerEvents follows an informer at the API server until ctx ends.
func informerEvents(ctx context.Context) chan event {
	pods, events := newInformer(), make(chan event, queuedEvents)
	record := func(pod any) { events <- event{pod.(*corev1.Pod), time.Now()} }
	_, err := pods.AddEventHandler(cache.ResourceEventHandlerFuncs{AddFunc: record, UpdateFunc: func(_, pod any) { record(pod) }})
	check(err)
	go pods.RunWithContext(ctx)
	cache.WaitForCacheSync(ctx.Done(), pods.HasSynced)
	return events
}

// kill ends a container's only process, and returns the time of the signal. In --cgroup, it needs not wait for a CPU to end.
func kill(id string) time.Time {
	paths, _ := filepath.Glob("/proc/[0-9]*/cgroup")
	for _, path := range paths {
		if cgroups, _ := os.ReadFile(path); bytes.Contains(cgroups, []byte(id)) {
			pid, _ := strconv.Atoi(filepath.Base(filepath.Dir(path)))
			check(os.WriteFile(filepath.Join(*cgroup, "cgroup.procs"), []byte(strconv.Itoa(pid)), 0))
			time.Sleep(100 * time.Millisecond)
			start := time.Now()
			check(syscall.Kill(pid, syscall.SIGKILL))
			return start
		}
	}
	panic("container " + id + " has no process")
}
