package main

import (
	"bufio"
	"context"
	"encoding/json"
	"log"
	"math"
	"math/rand/v2"
	"os"
	"strconv"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/types/known/emptypb"
	"google.golang.org/protobuf/types/known/wrapperspb"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
)

// The value of INITIAL_SYNC_COMPLETE in WatchPodsEvent.type.
const initialSyncComplete = 4

// A caller reads pods of the node, and returns their number.
type caller func(context.Context) int

// repeat makes one call for each line of the standard input, and prints its cost. The first call connects.
func repeat(name string) {
	var call caller
	switch name {
	case "ListPods":
		call = listPods(dial(*socket))
	case "GetPod":
		call = getPods("/v1alpha1.Pods/GetPod")
	case "Lookup":
		call = getPods("/podsapi.v1.Node/Lookup")
	case "event":
		call = changePods()
	case "WatchPods":
		call = watchPods
	case "protobuf":
		call = list("")
	case "json":
		call = list("application/json")
	case "get":
		call = get()
	case "gets":
		call = gets()
	case "lookups":
		call = lookups()
	case "streaming list":
		call = streamingList()
	default:
		log.Fatalf("unknown call %q", name)
	}
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
		if *mask != "" {
			ctx = metadata.AppendToOutgoingContext(ctx, "x-kubernetes-fieldmask", *mask)
		}
		start := cpuTime()
		pods := call(ctx)
		cancel()
		check(json.NewEncoder(os.Stdout).Encode(cost{Pods: pods, Micros: (cpuTime() - start).Microseconds()}))
	}
}

// dial keeps the defaults of grpc-go, except for its limit of 4 MiB for a message.
func dial(socket string) *grpc.ClientConn {
	connection, err := grpc.NewClient("unix://"+socket, grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(math.MaxInt32)))
	check(err)
	return connection
}

func listPods(connection *grpc.ClientConn) caller {
	return func(ctx context.Context) int { return len(encodedPods(ctx, connection)) }
}

func encodedPods(ctx context.Context, connection *grpc.ClientConn) (pods [][]byte) {
	// Each field of a ListPodsResponse is a pod, after a tag of one byte.
	var response emptypb.Empty
	check(connection.Invoke(ctx, "/v1alpha1.Pods/ListPods", &emptypb.Empty{}, &response))
	for fields := response.ProtoReflect().GetUnknown(); len(fields) > 0; {
		pod, length := protowire.ConsumeBytes(fields[1:])
		check(protowire.ParseError(length))
		pods, fields = append(pods, pod), fields[1+length:]
	}
	return pods
}

func decodedPods(ctx context.Context, connection *grpc.ClientConn) (pods []corev1.Pod) {
	for index, encoded := range encodedPods(ctx, connection) {
		pods = append(pods, corev1.Pod{})
		check(pods[index].Unmarshal(encoded))
	}
	return pods
}

// series makes calls for random pods, for about a second. It pauses, because the servers accept at most 100 calls a second.
func series(list func(context.Context) []corev1.Pod, call func(context.Context, *corev1.Pod)) caller {
	const calls = 80
	var pods []corev1.Pod
	return func(ctx context.Context) int {
		if pods == nil {
			pods = list(ctx)
		}
		for range calls {
			time.Sleep(11 * time.Millisecond)
			call(ctx, &pods[rand.IntN(len(pods))])
		}
		return calls
	}
}

// getPods calls GetPod or Lookup. The first field of both requests is the UID.
func getPods(method string) caller {
	// A list would widen the flow-control windows of the connection.
	connection, lister := dial(*socket), dial(*socket)
	list := func(ctx context.Context) []corev1.Pod { return decodedPods(ctx, lister) }
	return series(list, func(ctx context.Context, pod *corev1.Pod) {
		check(connection.Invoke(ctx, method, wrapperspb.String(string(pod.UID)), &emptypb.Empty{}))
	})
}

// changePods changes a label of ten pods at the API server, and waits for each event of a watch that stays open.
func changePods() caller {
	const changes = 10
	api := podClient("", "default")
	var events chan event
	var pods []corev1.Pod
	return func(ctx context.Context) int {
		if events == nil {
			fields, _ := metadata.FromOutgoingContext(ctx)
			events = watchEvents(metadata.NewOutgoingContext(context.Background(), fields), dial(*socket))
			pods = decodedPods(ctx, dial(*socket))
		}
		for range changes {
			time.Sleep(50 * time.Millisecond)
			value := strconv.FormatUint(rand.Uint64(), 10)
			patch := []byte(`{"metadata": {"labels": {"change": "` + value + `"}}}`)
			_, err := api.Patch(ctx, pods[rand.IntN(len(pods))].Name, types.MergePatchType, patch, metav1.PatchOptions{})
			check(err)
			waitFor(events, "a changed label", func(pod *corev1.Pod) bool { return pod.Labels["change"] == value })
		}
		return changes
	}
}

// watchPods opens a new connection, as an agent does for its watch. So the flow-control windows start small.
func watchPods(ctx context.Context) int {
	connection := dial(*socket)
	defer func() { check(connection.Close()) }()
	stream := watch(ctx, connection)
	for pods := 0; ; pods++ {
		// The first field of a WatchPodsEvent is its type.
		var event wrapperspb.Int32Value
		check(stream.RecvMsg(&event))
		if event.Value == initialSyncComplete {
			return pods
		}
	}
}

func watch(ctx context.Context, connection *grpc.ClientConn) grpc.ClientStream {
	stream, err := connection.NewStream(ctx, &grpc.StreamDesc{ServerStreams: true}, "/v1alpha1.Pods/WatchPods")
	check(err)
	check(stream.SendMsg(&emptypb.Empty{}))
	check(stream.CloseSend())
	return stream
}
