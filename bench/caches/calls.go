package main

import (
	"bufio"
	"context"
	"fmt"
	"log"
	"math"
	"os"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/types/known/emptypb"
	"google.golang.org/protobuf/types/known/wrapperspb"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
)

// The value of INITIAL_SYNC_COMPLETE in WatchPodsEvent.type.
const initialSyncComplete = 4

// A caller reads all pods of the node, and returns their number.
type caller func(context.Context) int

// repeat makes one call for each line of the standard input, and prints the number of pods. The first call connects.
func repeat(name string) {
	var call caller
	switch name {
	case "ListPods":
		call = listPods(dial())
	case "WatchPods":
		call = watchPods(dial())
	case "protobuf":
		call = list("")
	case "json":
		call = list("application/json")
	default:
		log.Fatalf("unknown call %q", name)
	}
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
		pods := call(ctx)
		cancel()
		fmt.Println(pods)
	}
}

// dial keeps the defaults of grpc-go, except for its limit of 4 MiB for a message.
func dial() *grpc.ClientConn {
	connection, err := grpc.NewClient("unix://"+*socket, grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(math.MaxInt32)))
	check(err)
	return connection
}

func listPods(connection *grpc.ClientConn) caller {
	return func(ctx context.Context) (pods int) {
		// Each field of a ListPodsResponse is a pod.
		var response emptypb.Empty
		check(connection.Invoke(ctx, "/v1alpha1.Pods/ListPods", &emptypb.Empty{}, &response))
		for fields := response.ProtoReflect().GetUnknown(); len(fields) > 0; pods++ {
			_, _, length := protowire.ConsumeField(fields)
			check(protowire.ParseError(length))
			fields = fields[length:]
		}
		return pods
	}
}

func watchPods(connection *grpc.ClientConn) caller {
	return func(ctx context.Context) int {
		stream, err := connection.NewStream(ctx, &grpc.StreamDesc{ServerStreams: true}, "/v1alpha1.Pods/WatchPods")
		check(err)
		check(stream.SendMsg(&emptypb.Empty{}))
		check(stream.CloseSend())
		for pods := 0; ; pods++ {
			// The first field of a WatchPodsEvent is its type.
			var event wrapperspb.Int32Value
			check(stream.RecvMsg(&event))
			if event.Value == initialSyncComplete {
				return pods
			}
		}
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
