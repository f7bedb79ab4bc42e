package migrate

import (
	"crypto/sha256"
	"fmt"
	"hash"
	"slices"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	"github.com/typedfold/fold/internal/sys/buildinfo"

	foldv1 "github.com/typedfold/fold/gen/go/fold/v1"
)

// rulesOf returns a digest of all that decides whether a table accepts a value, apart from its derived values and its hook.
// A start whose digest is the stored one need not check the accepted rows.
//
// A build of the program is part of it only where descriptors don't tell the rules. So most deployments check no accepted row.
func rulesOf(t *Table) []byte {
	s := t.Codec.Schema
	r := rules{Hash: sha256.New(), seen: map[protoreflect.Descriptor]bool{}}
	r.add(s.Record(), s.FieldRecord(), buildinfo.Of(buildinfo.Module, "google.golang.org/protobuf", "buf.build/go/protovalidate"))
	r.addMessage(t.Codec.Message.Descriptor())
	if t.Codec.HasZeroKeys() { // earlier releases reject such rows, and builds from a checkout all have one version
		r.add("zero keys")
	}

	isJSON := func(c foldv1.Codec) bool { return c != foldv1.Codec_CODEC_PROTO && c != foldv1.Codec_CODEC_RAW }
	if r.hasExtensions || r.hasAny && (isJSON(s.Codec) || slices.ContainsFunc(s.AlsoRead, isJSON)) {
		r.add(buildinfo.Build(), protoregistry.GlobalTypes.NumMessages(), protoregistry.GlobalTypes.NumExtensions())
	}
	if t.OwnValidator != "" {
		r.add(buildinfo.Build(), t.OwnValidator)
	}
	return fmt.Appendf(nil, "%x", r.Sum(nil)[:16])
}

// rules hashes what a field record leaves out of a message's descriptors.
type rules struct {
	hash.Hash
	seen map[protoreflect.Descriptor]bool
	// Decoding either of these looks up the types that the program links.
	hasAny, hasExtensions bool
}

func (r *rules) add(parts ...any) { fmt.Fprintln(r, parts...) }

// addOptions adds the options of d, which hold the rules of protovalidate. It returns false if d is nil or was added before.
func (r *rules) addOptions(d protoreflect.Descriptor) bool {
	if d == nil || r.seen[d] {
		return false
	}
	r.seen[d] = true
	options, err := proto.MarshalOptions{Deterministic: true, AllowPartial: true}.Marshal(d.Options())
	r.add(d.FullName(), d.Syntax(), string(options), err)
	return true
}

func (r *rules) addMessage(md protoreflect.MessageDescriptor) {
	if !r.addOptions(md) {
		return
	}
	r.hasAny = r.hasAny || md.FullName() == "google.protobuf.Any"
	r.hasExtensions = r.hasExtensions || md.ExtensionRanges().Len() > 0
	r.addFile(md.ParentFile())
	for i := range md.Fields().Len() {
		fd := md.Fields().Get(i)
		r.addOptions(fd)
		r.add(fd.HasPresence(), fd.Enum() != nil && fd.Enum().IsClosed())
		if oneof := fd.ContainingOneof(); oneof != nil {
			r.add(oneof.Name())
			r.addOptions(oneof)
		}
		r.addMessage(fd.Message())
	}
}

// addFile adds the extensions that a file can use, since those declare predefined rules.
func (r *rules) addFile(file protoreflect.FileDescriptor) {
	if !r.addOptions(file) {
		return
	}
	for i := range file.Extensions().Len() {
		r.addOptions(file.Extensions().Get(i))
	}
	for i := range file.Imports().Len() {
		r.addFile(file.Imports().Get(i).FileDescriptor)
	}
}
