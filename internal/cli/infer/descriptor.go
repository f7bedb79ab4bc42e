package infer

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/bufbuild/protocompile"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protodesc"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/descriptorpb"

	"github.com/typedfold/fold/internal/sys/textin"

	foldv1 "github.com/typedfold/fold/gen/go/fold/v1"
)

// LoadMessages returns the messages of a .proto file or a binary FileDescriptorSet, sorted by name. If only is not empty,
// it returns those with these full or short names.
func LoadMessages(ctx context.Context, path string, only []string) ([]protoreflect.MessageDescriptor, error) {
	files, err := loadFiles(ctx, path)
	if err != nil {
		return nil, fmt.Errorf("read descriptor %s: %w", path, err)
	}
	var all, chosen []protoreflect.MessageDescriptor
	for _, f := range files {
		if !slices.Contains([]protoreflect.FullName{"google.protobuf", "fold.v1", "buf.validate"}, f.Package()) {
			all = appendMessages(all, f.Messages())
		}
	}
	if all == nil {
		return nil, fmt.Errorf("descriptor %s has no messages", path)
	}
	slices.SortFunc(all, func(a, b protoreflect.MessageDescriptor) int {
		return strings.Compare(string(a.FullName()), string(b.FullName()))
	})
	if len(only) == 0 {
		return all, nil
	}
	for _, name := range only {
		named, _ := partition(all, func(md protoreflect.MessageDescriptor) bool {
			return strings.HasSuffix("."+string(md.FullName()), "."+name)
		})
		if named == nil {
			return nil, fmt.Errorf("descriptor %s has no message %q; the first of its %d is %s", path, name, len(all), all[0].FullName())
		}
		chosen = append(chosen, named...)
	}
	return chosen, nil
}

func appendMessages(all []protoreflect.MessageDescriptor, list protoreflect.MessageDescriptors) []protoreflect.MessageDescriptor {
	for i := range list.Len() {
		if md := list.Get(i); !md.IsMapEntry() {
			all = appendMessages(append(all, md), md.Messages())
		}
	}
	return all
}

func loadFiles(ctx context.Context, path string) ([]protoreflect.FileDescriptor, error) {
	if strings.EqualFold(filepath.Ext(path), ".proto") {
		f, err := compile(ctx, filepath.Base(path), func(name string) ([]byte, error) {
			return textin.ReadProto(filepath.Join(filepath.Dir(path), name))
		})
		return []protoreflect.FileDescriptor{f}, err
	}
	b, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	var set descriptorpb.FileDescriptorSet
	if err := proto.Unmarshal(b, &set); err != nil {
		return nil, fmt.Errorf("not a binary FileDescriptorSet: %w", err)
	}
	files, err := protodesc.NewFiles(&set)
	if err != nil {
		return nil, err
	}
	return slices.Collect(files.RangeFiles), nil
}

// compile compiles one file. The well-known types and fold's options are built in.
func compile(ctx context.Context, path string, read func(string) ([]byte, error)) (protoreflect.FileDescriptor, error) {
	resolver := protocompile.ResolverFunc(func(name string) (protocompile.SearchResult, error) {
		if options := foldv1.File_fold_v1_options_proto; name == options.Path() {
			return protocompile.SearchResult{Desc: options}, nil
		}
		text, err := read(name)
		return protocompile.SearchResult{Source: bytes.NewReader(text)}, err
	})
	files, err := (&protocompile.Compiler{Resolver: protocompile.WithStandardImports(resolver)}).Compile(ctx, path)
	if err != nil {
		return nil, err
	}
	return files[0], nil
}
