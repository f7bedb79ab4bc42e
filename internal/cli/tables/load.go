package tables

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"

	"github.com/bufbuild/protocompile"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protodesc"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/descriptorpb"

	"github.com/typedfold/fold/internal/cli"
	"github.com/typedfold/fold/internal/row/schema"
	"github.com/typedfold/fold/internal/sys/bufconfig"
	"github.com/typedfold/fold/internal/sys/textin"
)

// Load reads the schema in a folder of proto files, in one such file, or in an image. It uses no network.
func Load(ctx context.Context, path string) (*Schema, error) {
	s, err := load(ctx, path)
	if err != nil && ctx.Err() == nil {
		return nil, cli.Usage("--schema takes a folder of proto files, or the image that buf build -o schema.binpb writes", "schema %s: %w", path, err)
	}
	return s, err
}

// Image returns the image in a file, or builds that of a proto file or a folder of them.
func Image(ctx context.Context, path string) ([]byte, error) {
	image, _, err := readImage(ctx, path)
	return image, err
}

// readImage is Image, and also returns Table.LeftOut.
func readImage(ctx context.Context, path string) (image []byte, leftOut map[protoreflect.Name]error, err error) {
	if info, err := os.Stat(path); err == nil && (info.IsDir() || isProto(path)) {
		return build(ctx, path)
	}
	image, err = os.ReadFile(path)
	return image, nil, err
}

func load(ctx context.Context, path string) (*Schema, error) {
	if _, err := os.Stat(path); err != nil {
		return nil, errors.Unwrap(err)
	}
	image, leftOut, err := readImage(ctx, path)
	if err != nil {
		return nil, err
	}
	unmarshal := proto.Unmarshal
	if bytes.HasPrefix(image, []byte("{")) {
		unmarshal = protojson.UnmarshalOptions{DiscardUnknown: true}.Unmarshal
	}
	var set descriptorpb.FileDescriptorSet
	if err := unmarshal(image, &set); err != nil {
		return nil, fmt.Errorf("not an image: %w", err)
	}
	files, err := protodesc.NewFiles(&set)
	if err != nil {
		return nil, err
	}
	var messages []protoreflect.MessageDescriptor
	for fd := range files.RangeFiles {
		messages = append(messages, schema.Tables(fd)...)
	}
	if messages == nil {
		return nil, errors.New("it declares no table")
	}

	s, err := newSchema(files, messages)
	if err != nil {
		return nil, err
	}
	for _, t := range s.Tables {
		t.LeftOut = leftOut
	}
	return s, nil
}

func isProto(path string) bool { return strings.EqualFold(filepath.Ext(path), ".proto") }

var (
	tableOption = regexp.MustCompile(`\boption\s*\(\s*\.?(fold\.)?(v1\.)?table\s*\)`)
	importLine  = regexp.MustCompile(`\bimport\s+(?:public\s+|weak\s+)?["']([^"']+)["']`)
	messageLine = regexp.MustCompile(`\bmessage\s+(\w+)\s*\{`)
)

// sources are the proto files under a path.
type sources struct {
	texts map[string][]byte // by the name that imports use
	roots []string          // where to look for other imports

	mu     sync.Mutex          // a compilation that has failed may still look for imports
	linked protoregistry.Files // the files that compileEach has accepted
}

// build returns the image of the tables under path. Files that no table needs may have mistakes, or imports that are not here.
func build(ctx context.Context, path string) (image []byte, leftOut map[protoreflect.Name]error, err error) {
	src, err := readSources(ctx, path)
	if err != nil {
		return nil, nil, err
	}
	var needed, others []string
	for _, name := range slices.Sorted(maps.Keys(src.texts)) {
		if tableOption.Match(src.texts[name]) {
			needed = append(needed, name)
		} else {
			others = append(others, name)
		}
	}
	files, err := src.compile(ctx, needed...)
	if err != nil {
		return nil, nil, err
	}
	if slices.ContainsFunc(files, func(fd protoreflect.FileDescriptor) bool { return fd.Path() == "google/protobuf/any.proto" }) {
		// An Any may hold a message of a file that no table imports.
		if all, err := src.compile(ctx, append(needed, others...)...); err == nil {
			files = all
		} else if files, leftOut, err = src.compileEach(ctx, files, others); err != nil {
			return nil, nil, err
		}
	}
	var set descriptorpb.FileDescriptorSet
	for _, fd := range files {
		set.File = append(set.File, protodesc.ToFileDescriptorProto(fd))
	}
	image, err = proto.Marshal(&set) // reading it back gives the options their Go types
	return image, leftOut, err
}

// compileEach adds to files those of the named ones that compile, and that declare no name a second time.
func (s *sources) compileEach(
	ctx context.Context, files []protoreflect.FileDescriptor, names []string,
) ([]protoreflect.FileDescriptor, map[protoreflect.Name]error, error) {
	for _, fd := range files {
		if err := s.link(fd); err != nil {
			return nil, nil, err
		}
	}

	leftOut := map[protoreflect.Name]error{}
	for _, name := range names {
		compiled, err := s.compile(ctx, name)
		if err == nil {
			err = s.link(compiled[0])
		}
		if err == nil {
			files = append(files, compiled[0])
			continue
		}

		for _, match := range messageLine.FindAllSubmatch(s.texts[name], -1) {
			leftOut[protoreflect.Name(match[1])] = err
		}
	}
	return withImports(files), leftOut, ctx.Err()
}

// link adds a file to s.linked, after its imports.
func (s *sources) link(fd protoreflect.FileDescriptor) error {
	if _, err := s.findLinked(fd.Path()); err == nil {
		return nil
	}

	for i := range fd.Imports().Len() {
		if err := s.link(fd.Imports().Get(i).FileDescriptor); err != nil {
			return err
		}
	}

	s.mu.Lock()
	defer s.mu.Unlock()
	return s.linked.RegisterFile(fd)
}

func (s *sources) findLinked(name string) (protoreflect.FileDescriptor, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.linked.FindFileByPath(name)
}

func (s *sources) compile(ctx context.Context, names ...string) ([]protoreflect.FileDescriptor, error) {
	compiled, err := (&protocompile.Compiler{Resolver: s}).Compile(ctx, names...)
	if err != nil {
		return nil, err
	}
	var files []protoreflect.FileDescriptor
	for _, fd := range compiled {
		files = append(files, fd)
	}
	return withImports(files), nil
}

// FindFileByPath looks on disk, and then among the files in this program: fold's, protovalidate's and the well-known types.
func (s *sources) FindFileByPath(name string) (protocompile.SearchResult, error) {
	if fd, err := s.findLinked(name); err == nil {
		return protocompile.SearchResult{Desc: fd}, nil
	}
	if text, ok := s.texts[name]; ok {
		return protocompile.SearchResult{Source: bytes.NewReader(text)}, nil
	}
	for _, root := range s.roots {
		path := filepath.Join(root, name)
		if info, err := os.Stat(path); err == nil && info.Mode().IsRegular() && filepath.IsLocal(name) {
			text, err := textin.ReadProto(path)
			return protocompile.SearchResult{Source: bytes.NewReader(text)}, err
		}
	}
	if fd, err := protoregistry.GlobalFiles.FindFileByPath(name); err == nil {
		return protocompile.SearchResult{Proto: protodesc.ToFileDescriptorProto(fd)}, nil
	}
	return protocompile.SearchResult{}, fmt.Errorf("import %q was not found", name)
}

func readSources(ctx context.Context, path string) (*sources, error) {
	path, err := filepath.Abs(path)
	if err != nil {
		return nil, err
	}
	modules, err := bufconfig.ModulesAround(path)
	if err != nil {
		return nil, err
	}
	src := &sources{texts: map[string][]byte{}}
	for _, m := range modules {
		src.roots = append(src.roots, m.Path)
		start := m.Path
		if bufconfig.Within(m.Path, path) {
			start = path
		} else if !bufconfig.Within(path, m.Path) {
			continue
		}
		if err := src.read(ctx, m, start); err != nil {
			return nil, err
		}
	}
	if len(src.texts) > 0 {
		return src, nil
	}
	return src, src.readLoose(ctx, path)
}

// read adds the files of a module that are at or under start.
func (s *sources) read(ctx context.Context, m bufconfig.Module, start string) error {
	from, err := filepath.Rel(m.Path, start)
	if err != nil {
		return err
	}
	from = filepath.ToSlash(from)
	return fs.WalkDir(os.DirFS(m.Path), from, func(name string, d fs.DirEntry, err error) error {
		path := filepath.Join(m.Path, name)
		switch {
		case name != from && errors.Is(err, fs.ErrPermission): // such as a node's store
			return nil
		case err != nil:
			return fmt.Errorf("%s: %w", m.Path, err)
		case name != from && (d.Name()[0] == '.' || d.Name() == "node_modules"):
			if d.IsDir() {
				return fs.SkipDir
			}
		case !d.IsDir() && isProto(name) && m.Has(path):
			if s.texts[name], err = textin.ReadProto(path); err != nil {
				return err
			}
		}
		return ctx.Err()
	})
}

// readLoose adds the files at or under a path that is in no module. The imports show where their root is.
func (s *sources) readLoose(ctx context.Context, path string) error {
	dir := path
	if isProto(path) {
		dir = filepath.Dir(path)
	}
	if err := s.read(ctx, bufconfig.Module{Path: dir}, path); err != nil {
		return err
	}
	s.roots = append(s.roots, bufconfig.Ancestors(dir)...)
	imported := map[string]bool{}
	for _, text := range s.texts {
		for _, match := range importLine.FindAllSubmatch(text, -1) {
			imported[string(match[1])] = true
		}
	}
	for _, name := range slices.Sorted(maps.Keys(s.texts)) {
		for end := filepath.ToSlash(filepath.Join(dir, name)); end != "" && !imported[name]; _, end, _ = strings.Cut(end, "/") {
			if imported[end] && s.texts[end] == nil {
				s.texts[end] = s.texts[name]
				delete(s.texts, name)
				break
			}
		}
	}
	return nil
}

// Workspace returns the folder of the buf workspace that dir is in.
func Workspace(dir string) (string, bool) {
	config := bufconfig.Find(dir)
	return filepath.Dir(config), config != ""
}
