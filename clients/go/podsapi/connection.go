package podsapi

import (
	"cmp"
	"context"
	"errors"
	"math"
	"net"
	"os"
	"path/filepath"
	"sync/atomic"
	"syscall"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"
)

const (
	serverSocket  = "/run/pods-api/pods-api.sock"
	kubeletSocket = "/var/lib/kubelet/pods-api/pods-api.sock"
)

const closedSocketAdvice = "admit the agent: in the chart of pods-api with helm upgrade " +
	"--reset-then-reuse-values --set access.accounts.NAME.serviceAccount=NAMESPACE/ACCOUNT, and otherwise with --accounts-dir and --socket-mode 0666 of the server"

// sockets chooses between the socket of pods-api and that of the kubelet.
type sockets struct {
	preferred, fallback string
	// Only a watch leaves a dead socket for the kubelet's. The error of a call would say that pods-api is not installed.
	forWatch bool
	// Set once a server has listened on the preferred socket, so that a restart of pods-api does not move its clients to
	// the kubelet.
	settled atomic.Bool
}

func (o Options) sockets() *sockets {
	named := cmp.Or(o.Socket, os.Getenv("PODS_API_SOCKET"))
	return &sockets{preferred: cmp.Or(named, serverSocket), fallback: cmp.Or(named, kubeletSocket)}
}

func (s *sockets) choose() string {
	if s.settled.Load() || s.preferred == s.fallback {
		return s.preferred
	}
	switch err := probe(s.preferred); {
	case errors.Is(err, os.ErrNotExist):
		if _, err := os.Stat(s.fallback); err == nil {
			return s.fallback
		}
	case errors.Is(err, syscall.ECONNREFUSED):
		// The file has outlived its server. An agent that may not use the kubelet waits for the next server.
		if s.forWatch && probe(s.fallback) == nil {
			return s.fallback
		}
	default:
		s.settled.Store(true)
	}
	return s.preferred
}

// mayGetServer reports whether pods-api can still come and replace the kubelet. Without the directory of its socket,
// it is not installed.
func (s *sockets) mayGetServer() bool {
	_, err := os.Stat(filepath.Dir(s.preferred))
	return s.preferred != s.fallback && err == nil
}

// probe checks that a server listens. It does not wait for the server.
func probe(socket string) error {
	conn, err := net.Dial("unix", socket)
	if err != nil {
		return err
	}
	return conn.Close()
}

// A connection connects to a socket at its first call.
type connection struct {
	*grpc.ClientConn
	// The result of the last attempt to connect, of which gRPC keeps only the text. Its goroutines write this.
	dialed atomic.Pointer[error]
}

func newConnection(socket string, options ...grpc.DialOption) (c *connection, err error) {
	c = &connection{}
	c.ClientConn, err = grpc.NewClient("passthrough:///localhost", append(options,
		grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithDefaultCallOptions(grpc.ForceCodec(rawCodec{}), grpc.MaxCallRecvMsgSize(math.MaxInt32)),
		grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) {
			conn, err := new(net.Dialer).DialContext(ctx, "unix", socket)
			c.dialed.Store(&err)
			return conn, err
		}),
	)...)
	return c, err
}

// explain replaces the error of a call that could not connect by one that says what to do.
func (c *connection) explain(err error) error {
	dialed := c.dialed.Load()
	if status.Code(err) != codes.Unavailable || dialed == nil || *dialed == nil {
		return err
	}
	if errors.Is(*dialed, os.ErrPermission) {
		return status.Errorf(codes.PermissionDenied, "%v; %s", *dialed, closedSocketAdvice)
	}
	return status.Errorf(codes.Unavailable, "%v; check that pods-api runs, and that this directory is mounted", *dialed)
}
