//go:build go1.26

package podsapi

import (
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	corev1 "k8s.io/api/core/v1"
)

// A fakeServer lets the test answer each watch. It does not use the kubelet's generated code, because `go mod tidy` in
// an agent also resolves the imports of these tests.
type fakeServer struct {
	server               *grpc.Server
	socket               string
	calls, metadataCalls chan fakeCall
}

type fakeCall struct {
	grpc.ServerStream
	end chan error
}

func serve(t *testing.T) *fakeServer {
	return serveCalls(t, func([]byte) ([]byte, error) { return []byte(textField(10, "uid=0")), nil })
}

// serveCalls passes all calls but watches to answer.
func serveCalls(t *testing.T, answer func(request []byte) ([]byte, error)) *fakeServer {
	// The path of t.TempDir can be too long for a socket.
	directory := must(os.MkdirTemp("", "podsapi"))
	s := &fakeServer{socket: filepath.Join(directory, "socket"), calls: make(chan fakeCall, 16), metadataCalls: make(chan fakeCall, 16)}
	s.server = grpc.NewServer(grpc.ForceServerCodec(rawCodec{}), grpc.UnknownServiceHandler(func(_ any, stream grpc.ServerStream) error {
		if method, _ := grpc.MethodFromServerStream(stream); method == "/v1alpha1.Pods/WatchPods" {
			return watchFor(s.calls, stream)
		} else if method == "/podsapi.v1.Metadata/Watch" {
			return watchFor(s.metadataCalls, stream)
		}
		var request []byte
		stream.RecvMsg(&request)
		response, err := answer(request)
		if err != nil {
			return err
		}
		return stream.SendMsg(response)
	}))
	go s.server.Serve(must(net.Listen("unix", s.socket)))
	t.Cleanup(func() {
		s.server.Stop()
		os.RemoveAll(directory)
	})
	return s
}

func watchFor(calls chan fakeCall, stream grpc.ServerStream) error {
	call := fakeCall{stream, make(chan error, 1)}
	calls <- call
	select {
	case err := <-call.end:
		return err
	case <-stream.Context().Done():
		return nil
	}
}

// accept answers the next watch as pods-api does.
func (s *fakeServer) accept(t *testing.T, resume string) fakeCall {
	t.Helper()
	call := <-s.calls
	equal(t, call.metadata("x-pods-api-resume"), resume)
	call.SendHeader(metadata.Pairs("x-pods-api-revision", "1"))
	return call
}

func (c fakeCall) metadata(name string) string {
	return strings.Join(metadata.ValueFromIncomingContext(c.Context(), name), ";")
}

func (c fakeCall) send(kind uint64, pod *corev1.Pod, revision uint64) {
	event := integerField(1, kind)
	if pod != nil {
		event += textField(2, string(must(pod.Marshal())))
	}
	c.SendMsg([]byte(event + integerField(1000, revision)))
}

func (c fakeCall) sync(revision uint64, pods ...*corev1.Pod) {
	for _, pod := range pods {
		c.send(eventAdded, pod, 0)
	}
	c.send(eventSynced, nil, revision)
}
