package tables

import (
	"sync"

	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/dynamicpb"
)

// RegisterForAny registers the messages of a schema that uses Any.
func RegisterForAny(files *protoregistry.Files) error {
	if _, err := files.FindDescriptorByName("google.protobuf.Any"); err != nil {
		return nil
	}
	registering.Lock()
	defer registering.Unlock()
	for fd := range files.RangeFiles {
		if err := register(fd.Messages()); err != nil {
			return err
		}
	}
	return nil
}

// registering makes register's look-up and addition one step. It also keeps additions away from protovalidate.New, which takes
// the registry's read lock twice and would deadlock with one.
var registering sync.Mutex

// register adds messages to protobuf's registry, as generated code does. The JSON codecs find the content of an Any there.
func register(messages protoreflect.MessageDescriptors) error {
	for i := range messages.Len() {
		md := messages.Get(i)
		if _, err := protoregistry.GlobalTypes.FindMessageByName(md.FullName()); err == protoregistry.NotFound && !md.IsMapEntry() {
			if err := protoregistry.GlobalTypes.RegisterMessage(dynamicpb.NewMessageType(md)); err != nil {
				return err
			}
		}
		if err := register(md.Messages()); err != nil {
			return err
		}
	}
	return nil
}
