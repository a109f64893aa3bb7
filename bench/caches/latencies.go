package main

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/types/known/emptypb"
	"google.golang.org/protobuf/types/known/wrapperspb"
	corev1 "k8s.io/api/core/v1"
)

// latencies times pods-api and the kubelet. For each line of the standard input, it prints the microseconds of each kind of call
// at both servers, and those from the kill of a container to its event.
func latencies(ctx context.Context) {
	check(os.WriteFile(filepath.Join(*cgroup, "cgroup.procs"), []byte("0"), 0))
	servers, kinds := [2]*grpc.ClientConn{dial(*socket), dial(*kubelet)}, [2]string{"GetPod", "ListPods"}
	exits := [2]chan exit{watchExits(ctx, dial(*socket)), watchExits(ctx, dial(*kubelet))}
	for lines, killed := bufio.NewScanner(os.Stdin), 0; lines.Scan(); {
		micros, pods := map[string]*[2][]int64{"exit": {}}, decodedPods(ctx, dial(*socket))
		if *samples > 0 {
			micros["GetPod"], micros["ListPods"] = &[2][]int64{}, &[2][]int64{}
		}
		for range *samples {
			for _, turn := range rand.Perm(4) {
				time.Sleep(30*time.Millisecond + rand.N(50*time.Millisecond))
				request := []any{wrapperspb.String(string(pods[rand.N(len(pods))].UID)), &emptypb.Empty{}}[turn/2]
				start, kind := time.Now(), kinds[turn/2]
				check(servers[turn%2].Invoke(ctx, "/v1alpha1.Pods/"+kind, request, &emptypb.Empty{}))
				micros[kind][turn%2] = append(micros[kind][turn%2], time.Since(start).Microseconds())
			}
		}
		for left := *kills; left > 0; killed++ {
			if pod := pods[killed%len(pods)]; strings.HasPrefix(pod.Name, "running-") && pod.Status.ContainerStatuses[0].Ready {
				// The kubelet restarts the last container meanwhile. It looks for exits once a second.
				time.Sleep(2*time.Second + rand.N(time.Second))
				id := pod.Status.ContainerStatuses[0].ContainerID
				start := kill(id[strings.Index(id, "//")+2:])
				for server, ended := range exits {
					delay := waitForExit(ended, id, servers[server].Target()).Sub(start)
					micros["exit"][server] = append(micros["exit"][server], delay.Microseconds())
				}
				left--
			}
		}
		check(json.NewEncoder(os.Stdout).Encode(micros))
	}
}

type exit struct {
	id string
	at time.Time
}

// waitForExit returns when a server has reported the exit of a container. The program fails if the server has lost it.
func waitForExit(exits chan exit, id, server string) time.Time {
	timeout := time.After(time.Minute)
	for {
		select {
		case next := <-exits:
			if next.id == id {
				return next.at
			}
		case <-timeout:
			panic(server + " has not reported the exit of " + id + " within a minute")
		}
	}
}

// watchExits reports each ended container of each event. The program fails when ctx ends.
func watchExits(ctx context.Context, connection *grpc.ClientConn) chan exit {
	stream, exits := watch(ctx, connection), make(chan exit, 10_000)
	go func() {
		for event := (&wrapperspb.Int32Value{}); ; {
			check(stream.RecvMsg(event))
			at, pod := time.Now(), corev1.Pod{}
			// The second field of a WatchPodsEvent is the pod.
			encoded, _ := protowire.ConsumeBytes(bytes.TrimPrefix(event.ProtoReflect().GetUnknown(), []byte{0x12}))
			check(pod.Unmarshal(encoded))
			for _, status := range pod.Status.ContainerStatuses {
				for _, state := range []corev1.ContainerState{status.State, status.LastTerminationState} {
					if state.Terminated != nil {
						exits <- exit{state.Terminated.ContainerID, at}
					}
				}
			}
		}
	}()
	return exits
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
