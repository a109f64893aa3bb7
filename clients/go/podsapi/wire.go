package podsapi

// The few messages are read and written by their field numbers. Generated types would register their names in the whole
// program, which panics if k8s.io/kubelet or the agent's own generated code has the same ones.

import (
	"fmt"

	"google.golang.org/protobuf/encoding/protowire"
)

// rawCodec passes encoded messages through. It sends a []byte, and receives into a *[]byte.
type rawCodec struct{}

func (rawCodec) Name() string { return "proto" }

func (rawCodec) Marshal(message any) ([]byte, error) { return message.([]byte), nil }

func (rawCodec) Unmarshal(encoded []byte, message any) error {
	*message.(*[]byte) = encoded
	return nil
}

// fields has a pointer to the destination of each field that is wanted.
type fields map[protowire.Number]any

// decode stores the fields that a message has, and leaves the other destinations as they are.
func (f fields) decode(message []byte) error {
	for len(message) > 0 {
		number, kind, length := protowire.ConsumeField(message)
		if length < 0 {
			return fmt.Errorf("invalid message from the server: %w", protowire.ParseError(length))
		}
		_, _, start := protowire.ConsumeTag(message)
		var integer uint64
		var bytes []byte
		switch kind {
		case protowire.VarintType:
			integer, _ = protowire.ConsumeVarint(message[start:])
		case protowire.BytesType:
			bytes, _ = protowire.ConsumeBytes(message[start:])
		}
		switch destination := f[number].(type) {
		case *[]byte:
			*destination = bytes
		case *[][]byte:
			*destination = append(*destination, bytes)
		case *string:
			*destination = string(bytes)
		case *bool:
			*destination = integer != 0
		case *int:
			*destination = int(integer)
		case *uint64:
			*destination = integer
		}
		message = message[length:]
	}
	return nil
}

// textField encodes a field that is a string or a message.
func textField(number protowire.Number, value string) string {
	return string(protowire.AppendString(protowire.AppendTag(nil, number, protowire.BytesType), value))
}

func integerField(number protowire.Number, value uint64) string {
	return string(protowire.AppendVarint(protowire.AppendTag(nil, number, protowire.VarintType), value))
}
