package fold_test

import (
	"google.golang.org/protobuf/reflect/protoreflect"

	indexedv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/indexed/v1"
)

// indexedMessages are the descriptors of the tables.
var indexedMessages = []protoreflect.MessageDescriptor{
	(&indexedv1.Host{}).ProtoReflect().Descriptor(), (&indexedv1.HostNote{}).ProtoReflect().Descriptor(),
	(&indexedv1.Tagged{}).ProtoReflect().Descriptor(), (&indexedv1.Lease{}).ProtoReflect().Descriptor(),
	(&indexedv1.Mode{}).ProtoReflect().Descriptor(), (&indexedv1.Plain{}).ProtoReflect().Descriptor(),
	(&indexedv1.Legacy{}).ProtoReflect().Descriptor(),
}
