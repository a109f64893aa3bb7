package podsapi

import (
	"bytes"
	"errors"
	"os/exec"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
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
	s := serve(t, grpc.ForceServerCodec(rawCodec{}), grpc.UnknownServiceHandler(func(_ any, stream grpc.ServerStream) error {
		var request []byte
		stream.RecvMsg(&request)
		response, err := answer(request)
		if err != nil {
			return err
		}
		return stream.SendMsg(response)
	}))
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
		m := must(client.Lookup(t.Context(), key, 2*time.Second+3))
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
