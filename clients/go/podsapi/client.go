package podsapi

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"strings"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
)

var (
	// ErrNotFound means that no pod has the key of a lookup, or the address of [Cache.OwnerOfIP].
	ErrNotFound = errors.New("no such pod")
	// ErrUnsupported means that the server is the kubelet, and only pods-api has the call.
	ErrUnsupported = errors.New("the kubelet does not have this call; install pods-api on the node")
)

// A Client calls pods-api. It is safe for concurrent use. It connects when needed, and repeats only a lookup that has
// a wait, or that the rate limit has rejected.
type Client struct {
	mask    string
	sockets *sockets
	// Each is created at its first use, because a cache of containers may never need its client.
	connections map[string]func() (*connection, error)
	pacer       pacer
}

// NewClient creates a client. The server need not run yet.
func NewClient(options Options) (*Client, error) {
	c := &Client{mask: options.mask(), sockets: options.sockets(), connections: map[string]func() (*connection, error){}}
	c.pacer.line = make(chan struct{}, 1)
	// By default, gRPC would repeat an old error for up to two minutes after the server is back.
	delays := backoff.DefaultConfig
	delays.BaseDelay, delays.MaxDelay = firstRetry, time.Second
	reconnect := grpc.WithConnectParams(grpc.ConnectParams{Backoff: delays, MinConnectTimeout: pingTimeout})
	for _, socket := range []string{c.sockets.preferred, c.sockets.fallback} {
		c.connections[socket] = sync.OnceValues(func() (*connection, error) { return newConnection(socket, reconnect) })
	}
	return c, nil
}

// Close ends the client's calls and closes its connection.
func (c *Client) Close() (err error) {
	for _, get := range c.connections {
		if connection, failure := get(); failure == nil {
			err = errors.Join(err, connection.Close())
		}
	}
	return err
}

// A Key identifies a pod in [Client.Lookup]. Keys are comparable, so the fake client of a test can be a map.
type Key struct{ field string }

// UID is the key for metadata.uid.
func UID(uid types.UID) Key { return Key{textField(1, string(uid))} }

// Name is the key for the name of a pod.
func Name(namespace, name string) Key {
	return Key{textField(2, textField(1, namespace)+textField(2, name))}
}

// ContainerID is the key for the ID of a container or a sandbox, or for a unique prefix of it.
func ContainerID(id string) Key { return Key{textField(3, id)} }

// PID is the key for a process ID as the caller sees it. The lookup fails if the caller's pod has no hostPID.
func PID(pid int32) Key { return Key{integerField(4, uint64(pid))} }

// NodePID is the key for a process ID of the node, as from an eBPF program. The caller's pod needs no hostPID. If the node
// is a container, eBPF programs see other IDs.
func NodePID(pid int32) Key { return Key{PID(pid).field + integerField(10, 1)} }

// CgroupPath is the key for a path below the cgroup mount, or for a line of /proc/PID/cgroup.
func CgroupPath(path string) Key { return Key{textField(5, path)} }

// CgroupID is the key for a result of bpf_get_current_cgroup_id.
func CgroupID(id uint64) Key { return Key{integerField(6, id)} }

// IP is the key for an address that a pod has now.
func IP(ip netip.Addr) Key { return Key{textField(7, canonical(ip).String())} }

// IPOrFormerOwner is like [IP], but if no pod has the address, it finds the one that has released it last, with
// [Match.AddressReleased]. Use it for a late packet, and never to decide who a caller is.
func IPOrFormerOwner(ip netip.Addr) Key { return Key{IP(ip).field + integerField(9, 1)} }

// Lookup finds a pod, and waits up to wait for it to appear. The server waits for a minute at most. If there is no such
// pod, the error wraps [ErrNotFound]. Within the same time, the lookup also waits for a server that is starting,
// restarting or being replaced.
//
// At the server's rate limit, the lookups of all goroutines take turns at that rate, if the deadline of ctx allows that.
// Use a [Cache] for each packet or line of a log.
func (c *Client) Lookup(ctx context.Context, key Key, wait time.Duration) (Match, error) {
	end := time.Now().Add(min(wait, time.Minute))
	for {
		m, err := c.lookupUntil(ctx, key, end)
		if !c.isServerAway(err) || time.Until(end) <= 0 {
			return m, err
		}
		sleep(ctx, min(2*firstRetry, time.Until(end)))
		if ctx.Err() != nil {
			return Match{}, fmt.Errorf("%w: %w", ctx.Err(), err)
		}
	}
}

// lookupUntil is like [Client.Lookup], but does not continue at the next server.
func (c *Client) lookupUntil(ctx context.Context, key Key, end time.Time) (m Match, err error) {
	if ctx, err = withMetadata(ctx, c.mask, Selector{}); err != nil {
		return Match{}, err
	}
	err = c.pacer.do(ctx, func() (err error) {
		m, err = c.lookupOnce(ctx, key, time.Until(end))
		return err
	})
	return m, err
}

// isServerAway reports whether the next server can answer a call that has failed with this error.
func (c *Client) isServerAway(err error) bool {
	// A client that has never reached pods-api calls the kubelet while the socket is missing.
	hasFallenBack := errors.Is(err, ErrUnsupported) && c.sockets.mayGetServer()
	// The code FailedPrecondition alone can also mean that several pods have the key.
	isStarting := err != nil && strings.HasPrefix(status.Convert(err).Message(), "Kubelet is initializing")
	return status.Code(err) == codes.Unavailable || isStarting || hasFallenBack
}

func (c *Client) lookupOnce(ctx context.Context, key Key, wait time.Duration) (Match, error) {
	request := key.field
	if wait > 0 {
		request += textField(8, integerField(1, uint64(wait/time.Second))+integerField(2, uint64(wait%time.Second)))
	}
	var pod []byte
	m := Match{Pod: &corev1.Pod{}}
	response := fields{1: &pod, 3: &m.Deleted, 4: &m.ContainerName, 5: &m.ContainerID, 6: &m.AddressReleased}
	if err := c.call(ctx, "Lookup", request, response); err != nil {
		return Match{}, err
	}
	if err := m.Pod.Unmarshal(pod); err != nil {
		return Match{}, fmt.Errorf("invalid pod from the server: %w", err)
	}
	return m, nil
}

// Identity is the calling process as the server sees it.
type Identity struct {
	// Known is false if the server could not find out which process calls, or whether it runs in a pod.
	Known bool
	// The process, user and group, with the IDs that they have on the host. 0 if unknown.
	PID, UID, GID int
	// Executable is the path of the program. It is empty if unknown.
	Executable string
	// The pod and the container. They are empty outside of pods.
	PodUID                     types.UID
	PodNamespace, PodName      string
	ContainerID, ContainerName string
	// Rule is the access rule that applies to the process. It is empty if none does.
	Rule string
}

// WhoAmI describes the calling process and its pod. It needs no access rule.
func (c *Client) WhoAmI(ctx context.Context) (Identity, error) {
	var i Identity
	err := c.call(ctx, "WhoAmI", "", fields{
		1: &i.PID, 2: &i.UID, 3: &i.GID, 4: &i.Known, 5: (*string)(&i.PodUID), 6: &i.PodNamespace, 7: &i.PodName,
		8: &i.ContainerID, 9: &i.ContainerName, 10: &i.Rule, 11: &i.Executable,
	})
	return i, err
}

func (c *Client) call(ctx context.Context, method, request string, response fields) error {
	socket := c.sockets.choose()
	connection, err := c.connections[socket]()
	if err != nil {
		return err
	}
	var encoded []byte
	switch err := connection.Invoke(ctx, "/podsapi.v1.Node/"+method, []byte(request), &encoded); status.Code(err) {
	case codes.OK:
		return response.decode(encoded)
	case codes.NotFound:
		return fmt.Errorf("%w: %w", ErrNotFound, err)
	case codes.Unimplemented:
		return fmt.Errorf("%s at %s: %w", method, socket, ErrUnsupported)
	default:
		return connection.explain(err)
	}
}
