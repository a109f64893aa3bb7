package main

import (
	"bufio"
	"context"
	"encoding/json"
	"log"
	"math"
	"math/rand/v2"
	"os"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/types/known/emptypb"
	"google.golang.org/protobuf/types/known/wrapperspb"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	utilnet "k8s.io/apimachinery/pkg/util/net"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"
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
		call = getPods()
	case "WatchPods":
		call = watchPods
	case "protobuf":
		call = list("")
	case "json":
		call = list("application/json")
	case "get":
		call = get()
	default:
		log.Fatalf("unknown call %q", name)
	}
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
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

// getPods calls GetPod for about a second. It pauses, because both servers accept at most 100 calls a second.
func getPods() caller {
	const calls = 80
	// A list would widen the flow-control windows of the connection.
	connection, lister := dial(*socket), dial(*socket)
	var pods []corev1.Pod
	return func(ctx context.Context) int {
		if pods == nil {
			pods = decodedPods(ctx, lister)
		}
		for range calls {
			time.Sleep(11 * time.Millisecond)
			// The first field of a GetPodRequest is the UID.
			request := wrapperspb.String(string(pods[rand.IntN(len(pods))].UID))
			check(connection.Invoke(ctx, "/v1alpha1.Pods/GetPod", request, &emptypb.Empty{}))
		}
		return calls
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

// get uses client-go, and closes the connection after each call.
func get() caller {
	config := restConfig()
	httpClient, err := rest.HTTPClientFor(config)
	check(err)
	client, err := kubernetes.NewForConfigAndClient(config, httpClient)
	check(err)
	return func(ctx context.Context) int {
		_, err := client.CoreV1().Pods("default").Get(ctx, *podName, metav1.GetOptions{})
		check(err)
		utilnet.CloseIdleConnectionsFor(httpClient.Transport)
		return 1
	}
}

// list uses client-go. Without a content type, client-go prefers protobuf.
func list(contentType string) caller {
	config := restConfig()
	config.ContentType = contentType
	client := kubernetes.NewForConfigOrDie(config).CoreV1().Pods("")
	return func(ctx context.Context) int {
		pods, err := client.List(ctx, metav1.ListOptions{FieldSelector: "spec.nodeName=" + *node})
		check(err)
		return len(pods.Items)
	}
}
