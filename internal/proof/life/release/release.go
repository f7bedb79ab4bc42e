// Package release builds releases of one table that differ in the values of an enum. One program can't link the generated
// code of two, so this package does what that code would do.
package release

import (
	"errors"
	"fmt"
	"strings"

	"google.golang.org/protobuf/encoding/prototext"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protodesc"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/descriptorpb"
	"google.golang.org/protobuf/types/dynamicpb"

	"github.com/typedfold/fold/runtime"
)

// file is the descriptor of the schema, without the enum's values.
const file = `name: "life/port.proto" package: "life" syntax: "proto3"
message_type {
  name: "Port"
  options { [fold.v1.table] {bucket: "edge" key: "port.{name}" validate: true} }
  field {name: "name" number: 1 type: TYPE_STRING}
  field {name: "protocol" number: 2 type: TYPE_ENUM type_name: ".life.Protocol"}
}
enum_type {name: "Protocol" %s}`

// Key is the name of a port. It has only letters.
type Key string

// AppendKey appends the NATS key.
func (k Key) AppendKey(dst []byte) ([]byte, error) { return append(dst, "port."+k...), nil }

// Ports is the table.
type Ports = *runtime.Table[Key, *dynamicpb.Message]

// Value returns the binary value of a port.
func Value(name Key, protocol byte) []byte {
	const nameTag, protocolTag = 0x0a, 0x10
	return append(append([]byte{nameTag, byte(len(name))}, name...), protocolTag, protocol)
}

// With returns the schema whose enum has these values, numbered from 0.
func With(protocols ...string) (schema runtime.Schema[Ports], err error) {
	values := ""
	for number, name := range protocols {
		values += fmt.Sprintf("value {name: %q number: %d} ", name, number)
	}
	var parsed descriptorpb.FileDescriptorProto
	if err := prototext.Unmarshal(fmt.Appendf(nil, file, values), &parsed); err != nil {
		return schema, err
	}
	fd, err := protodesc.NewFile(&parsed, protoregistry.GlobalFiles)
	if err != nil {
		return schema, err
	}
	port := fd.Messages().Get(0)
	desc := runtime.NewDesc(runtime.DescConfig[Key, *dynamicpb.Message]{
		Zero:     dynamicpb.NewMessageType(port).Zero().Interface().(*dynamicpb.Message),
		ParseKey: func(key string) (Key, error) { return Key(strings.TrimPrefix(key, "port.")), nil },
		KeyOf:    func(m *dynamicpb.Message) (Key, error) { return Key(m.Get(port.Fields().ByName("name")).String()), nil },
	})
	return runtime.NewSchema("edge", func(b *runtime.Binder) Ports { return runtime.BindTable(b, desc) }), nil
}

// DefinedOnly is the table's validator.
type DefinedOnly struct{}

// Validate refuses a protocol that the release does not have.
func (DefinedOnly) Validate(port proto.Message) error {
	m := port.ProtoReflect()
	protocol := m.Descriptor().Fields().ByName("protocol")
	if protocol.Enum().Values().ByNumber(m.Get(protocol).Enum()) == nil {
		return errors.New("the protocol is not defined")
	}
	return nil
}
