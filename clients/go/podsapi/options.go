package podsapi

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"math"
	"net"
	"os"
	"slices"
	"strings"
	"sync/atomic"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
)

const (
	serverSocket  = "/run/pods-api/pods-api.sock"
	kubeletSocket = "/var/lib/kubelet/pods-api/pods-api.sock"
	maxMaskBytes  = 8 << 10
)

// Options configures a [Cache] or a [Client]. The zero value works on a node.
type Options struct {
	// Socket is the path of the server's socket. The default is the variable PODS_API_SOCKET, or else
	// /run/pods-api/pods-api.sock. Until that exists, /var/lib/kubelet/pods-api/pods-api.sock is used.
	Socket string
	// Fields is a field mask: the paths of the fields to get, such as "metadata.labels". The default is whole pods.
	// Name, namespace and UID are always included. A cache adds what its indexes need, which leaves room for 45 paths.
	Fields []string
	// Logger gets a warning when a cache loses its watch. The default is [slog.Default].
	Logger *slog.Logger
}

// mask returns the field mask with further paths. It is empty for whole pods.
func (o Options) mask(needed ...string) string {
	if own := strings.TrimSpace(strings.Join(o.Fields, ",")); own == "" || own == "*" {
		return ""
	}
	identity := []string{"metadata.name", "metadata.namespace", "metadata.uid"}
	return strings.Join(slices.Concat(o.Fields, identity, needed), ",")
}

// withMask adds a mask to the metadata of a call.
func withMask(ctx context.Context, mask string) (context.Context, error) {
	// gRPC cannot send such a mask, and would report an internal error.
	if len(mask) > maxMaskBytes || strings.ContainsFunc(mask, func(c rune) bool { return c < ' ' || c > '~' }) {
		return nil, status.Error(codes.InvalidArgument, "invalid field mask: use at most 8 KiB of printable ASCII")
	}
	return metadata.AppendToOutgoingContext(ctx, "x-kubernetes-fieldmask", mask), nil
}

// sockets chooses between the socket of pods-api and that of the kubelet.
type sockets struct {
	preferred, fallback string
	// Set once the preferred socket has existed, so that a restart of pods-api does not move its clients to the kubelet.
	settled atomic.Bool
}

func (o Options) sockets() *sockets {
	named := cmp.Or(o.Socket, os.Getenv("PODS_API_SOCKET"))
	return &sockets{preferred: cmp.Or(named, serverSocket), fallback: cmp.Or(named, kubeletSocket)}
}

func (s *sockets) choose() string {
	if s.settled.Load() {
		return s.preferred
	}
	if _, err := os.Stat(s.preferred); !os.IsNotExist(err) {
		s.settled.Store(true)
	} else if _, err := os.Stat(s.fallback); err == nil {
		return s.fallback
	}
	return s.preferred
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
		return status.Errorf(codes.PermissionDenied, "%v; run as root, or set --socket-group of the server", *dialed)
	}
	return status.Errorf(codes.Unavailable, "%v; check that pods-api runs, and that this directory is mounted", *dialed)
}
