//go:build go1.26

package podsapi

import (
	"bytes"
	"errors"
	"os"
	"os/exec"
	"strings"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// protoc converts a message from or to its text, so that the schema checks the field numbers of this package.
func protoc(action, message string, input []byte) []byte {
	command := exec.Command("protoc", "-I../../../proto", action+"=podsapi.v1."+message, "podsapi/v1/node.proto")
	command.Stdin = bytes.NewReader(input)
	return must(command.Output())
}

func clientOf(t *testing.T, answer func(request []byte) ([]byte, error)) *Client {
	s := serveCalls(t, answer)
	client := must(NewClient(Options{Socket: s.socket}))
	t.Cleanup(func() { client.Close() })
	return client
}

func TestLookupFollowsTheSchema(t *testing.T) {
	requests := make(chan []byte, 1)
	client := clientOf(t, func(request []byte) ([]byte, error) {
		requests <- protoc("--decode", "LookupRequest", request)
		text := `pod: "\n\3*\1a" revision: 9 container_name: "main" container_id: "c" address_released: true deleted: true`
		return protoc("--encode", "LookupResponse", []byte(text)), nil
	})
	for key, want := range map[Key]string{
		UID("a"):         `pod_uid: "a"`,
		Name("a", "b"):   `name { namespace: "a" name: "b" }`,
		ContainerID("c"): `container_id: "c"`,
		PID(7):           `pid: 7`,
		CgroupPath("/a"): `cgroup_path: "/a"`,
		CgroupID(8):      `cgroup_id: 8`,
		IP(address):      `pod_ip: "10.0.0.7"`,
	} {
		m := must(client.lookupOnce(t.Context(), key, 2*time.Second+3))
		equal(t, strings.Join(strings.Fields(string(<-requests)), " "), want+" wait { seconds: 2 nanos: 3 }")
		equal(t, m.ContainerID+" of "+show(m, true), "c of a main deleted released")
	}
}

func TestWhoAmIFollowsTheSchema(t *testing.T) {
	client := clientOf(t, func([]byte) ([]byte, error) {
		return protoc("--encode", "WhoAmIResponse", []byte(`known: true pid: 1 uid: 2 gid: 3 executable: "a" pod_uid: "b"
			pod_namespace: "c" pod_name: "d" container_id: "e" container_name: "f" rule: "g"`)), nil
	})
	equal(t, must(client.WhoAmI(t.Context())), Identity{true, 1, 2, 3, "a", "b", "c", "d", "e", "f", "g"})
}

func TestReadinessCanBeOutdatedWithoutTheReportsOfTheKubelet(t *testing.T) {
	const up, down = `checks {name: "source/apiserver" state: OK} `, `checks {name: "source/apiserver" state: DEGRADED} `
	for status, want := range map[string]bool{
		up + `checks {name: "ebpf" state: DEGRADED}`:            false,
		down + `kubelet_connected: true`:                        false,
		down + `checks {name: "readiness" state: OK}`:           true,
		up + `checks {name: "readiness" state: DEGRADED}`:       true,
		up + `checks {name: "source/upstream" state: DEGRADED}`: true,
	} {
		client := clientOf(t, func([]byte) ([]byte, error) { return protoc("--encode", "StatusResponse", []byte(status)), nil })
		if got := must(client.ReadinessCanBeOutdated(t.Context())); got != want {
			t.Errorf("got %v for %s", got, status)
		}
	}
}

func TestCallersCanTellErrorsApart(t *testing.T) {
	lookup := func(response string, code codes.Code) error {
		client := clientOf(t, func([]byte) ([]byte, error) { return []byte(response), status.Error(code, "") })
		_, err := client.Lookup(t.Context(), PID(1), 0)
		return err
	}
	equal(t, errors.Is(lookup("", codes.NotFound), ErrNotFound), true)
	equal(t, errors.Is(lookup("", codes.Unimplemented), ErrUnsupported), true)
	equal(t, status.Code(lookup("", codes.PermissionDenied)), codes.PermissionDenied)
	equal(t, lookup("\n\x09cut", codes.OK).Error(), "invalid message from the server: unexpected EOF")
}

func TestWaitingLookupContinuesAtTheNextServer(t *testing.T) {
	answers := make(chan error, 4)
	client := clientOf(t, func([]byte) ([]byte, error) { return nil, <-answers })
	lookup := func(wait time.Duration, errs ...error) codes.Code {
		for _, err := range errs {
			answers <- err
		}
		_, err := client.Lookup(t.Context(), UID("a"), wait)
		equal(t, len(answers), 0)
		return status.Code(err)
	}
	stopped, starting := status.Error(codes.Unavailable, ""), status.Error(codes.FailedPrecondition, "Kubelet is initializing")
	equal(t, lookup(time.Minute, stopped, starting, nil), codes.OK)
	equal(t, lookup(time.Minute, stopped, status.Error(codes.FailedPrecondition, "several pods")), codes.FailedPrecondition)
	equal(t, lookup(time.Minute, starting, nil), codes.OK)
	equal(t, lookup(0, starting), codes.FailedPrecondition)
	equal(t, lookup(0, stopped), codes.Unavailable)
}

func TestLookupWaitsForTheNextServerAfterItsOwnHasStopped(t *testing.T) {
	called := make(chan struct{})
	old := serveCalls(t, func([]byte) ([]byte, error) {
		close(called)
		<-t.Context().Done()
		return nil, nil
	})
	next := serveCalls(t, func([]byte) ([]byte, error) { return nil, nil })
	go func() {
		<-called
		old.server.Stop()
		os.Rename(next.socket, old.socket)
	}()
	client := must(NewClient(Options{Socket: old.socket}))
	defer client.Close()
	must(client.Lookup(t.Context(), UID("a"), time.Minute))
}

func TestLookupThatBeginsWithoutAServerWaitsForIt(t *testing.T) {
	server := serveCalls(t, func([]byte) ([]byte, error) { return nil, nil })
	socket := server.socket + "-later"
	client := must(NewClient(Options{Socket: socket}))
	defer client.Close()
	for _, wait := range []time.Duration{0, time.Millisecond} {
		_, err := client.Lookup(t.Context(), UID("a"), wait)
		equal(t, status.Code(err) == codes.Unavailable && strings.Contains(err.Error(), "check that pods-api runs"), true)
	}

	// The kubelet's answer shows that the lookup has begun.
	kubelet := serveCalls(t, func([]byte) ([]byte, error) {
		os.Rename(server.socket, socket)
		return nil, status.Error(codes.Unimplemented, "")
	})
	client.sockets.fallback = kubelet.socket
	client.connections[kubelet.socket] = sync.OnceValues(func() (*connection, error) { return newConnection(kubelet.socket) })
	must(client.Lookup(t.Context(), UID("a"), time.Minute))
}

func TestLookupDoesNotWaitOnANodeThatHasOnlyTheKubelet(t *testing.T) {
	calls := make(chan struct{}, 1000)
	kubelet := serveCalls(t, func([]byte) ([]byte, error) {
		calls <- struct{}{}
		return nil, status.Error(codes.Unimplemented, "")
	})
	client := must(NewClient(Options{Socket: t.TempDir() + "/missing/pods-api.sock"}))
	defer client.Close()
	client.sockets.fallback = kubelet.socket
	client.connections[kubelet.socket] = sync.OnceValues(func() (*connection, error) { return newConnection(kubelet.socket) })
	_, err := client.Lookup(t.Context(), UID("a"), time.Minute)
	equal(t, err != nil && len(calls) == 1, true)
}
