package infer

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"math/big"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/nats-io/nats.go/jetstream"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protodesc"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/descriptorpb"
	"google.golang.org/protobuf/types/dynamicpb"
	"google.golang.org/protobuf/types/pluginpb"

	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
)

// TestFoldOfInferredSchemas writes buckets with nats.go, infers their schemas and generates code. A program folds each
// bucket, and writes its typed rows to a second one. nats.go must then read the same from both.
func TestFoldOfInferredSchemas(t *testing.T) {
	testkit.Long(t)
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Minute)
	defer cancel()
	srv := natstest.New(t, natstest.Options{})
	nc := testkit.Value(srv.Connect())
	defer nc.Close()
	js := testkit.Value(jetstream.New(nc))

	buckets, _ := partition(fixtures(t), func(f fixture) bool { return f.compiled })
	request := &pluginpb.CodeGeneratorRequest{Parameter: new("paths=source_relative")}
	var imports, calls, rejected string
	for _, f := range buckets {
		bucket := testkit.Value(js.CreateKeyValue(ctx, jetstream.KeyValueConfig{Bucket: f.Bucket}))
		testkit.Value(js.CreateKeyValue(ctx, jetstream.KeyValueConfig{Bucket: f.Bucket + "-copy"}))
		for _, e := range slices.Concat(f.today, f.tomorrow) {
			testkit.Value(bucket.Put(ctx, e.Key, e.Value))
		}
		r, path := f.infer(t), f.Bucket+"/v1/tables.proto"
		request.FileToGenerate = append(request.FileToGenerate, path)
		addFile(request, testkit.Value(compileText(ctx, path, r.Proto)))
		imports += fmt.Sprintf("import %s \"example.com/app/gen/%[1]s/v1/%[1]sv1fold\"\n", f.Bucket)
		calls += fmt.Sprintf("j = open(%q)\n", f.Bucket)
		for _, table := range r.Tables {
			calls += fmt.Sprintf("add(j, must(%s.Register%s(j.builder)), %[1]s.%[2]sAll(), %[1]s.New%[2]sWriter(j.copy, j.name).Mutate)\n", f.Bucket, table.Message)
		}
		calls += "j.run()\n"
		for _, key := range f.misfits {
			rejected += key + "\n"
		}
	}

	dir := generateModule(ctx, t, request)
	writeFile(t, filepath.Join(dir, "main.go"), "package main\n"+imports+"func main() {\nvar j *job\n"+calls+"}\n")
	if got := string(runGo(ctx, t, dir, nil, "run", ".", srv.URL())); got != rejected {
		t.Errorf("the folds reject\n%swant\n%s", got, rejected)
	}
	for _, f := range buckets {
		if diff := cmp.Diff(f.readPlainly(ctx, js, f.Bucket), f.readPlainly(ctx, js, f.Bucket+"-copy")); diff != "" {
			t.Errorf("%s: -bucket +fold\n%s", f.Bucket, diff)
		}
	}
}

func addFile(request *pluginpb.CodeGeneratorRequest, file protoreflect.FileDescriptor) {
	for i := range file.Imports().Len() {
		addFile(request, file.Imports().Get(i))
	}
	if every(request.ProtoFile, func(f *descriptorpb.FileDescriptorProto) bool { return f.GetName() != file.Path() }) {
		request.ProtoFile = append(request.ProtoFile, protodesc.ToFileDescriptorProto(file))
	}
}

// generateModule returns the folder of a module with this one's requirements, the generated code and the copying program.
func generateModule(ctx context.Context, t *testing.T, request *pluginpb.CodeGeneratorRequest) string {
	const module = "github.com/typedfold/fold"
	dir, root := t.TempDir(), testkit.Value(filepath.Abs("../../.."))
	for _, path := range []string{"../../../go.mod", "../../../go.sum", "testdata/copy.go"} {
		writeFile(t, filepath.Join(dir, filepath.Base(path)), string(testkit.Value(os.ReadFile(path))))
	}
	runGo(ctx, t, dir, nil, "mod", "edit", "-module", "example.com/app", "-require", module+"@v0.0.0", "-replace", module+"="+root)
	for _, plugin := range []string{"google.golang.org/protobuf/cmd/protoc-gen-go", "./cmd/protoc-gen-fold"} {
		var response pluginpb.CodeGeneratorResponse
		if err := proto.Unmarshal(runGo(ctx, t, root, testkit.Value(proto.Marshal(request)), "run", plugin), &response); err != nil || response.Error != nil {
			t.Fatalf("%s: %v %s", plugin, err, response.GetError())
		}
		for _, file := range response.GetFile() {
			writeFile(t, filepath.Join(dir, "gen", file.GetName()), file.GetContent())
		}
	}
	return dir
}

func runGo(ctx context.Context, t *testing.T, dir string, stdin []byte, args ...string) []byte {
	t.Helper()
	cmd := exec.CommandContext(ctx, "go", args...)
	cmd.Dir, cmd.Stdin, cmd.Stderr, cmd.Env = dir, bytes.NewReader(stdin), t.Output(), append(os.Environ(), "GOWORK=off")
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("go %v: %v", args, err)
	}
	return out
}

// readPlainly returns the keys of a bucket, except the misfits, and what their values hold.
func (f fixture) readPlainly(ctx context.Context, js jetstream.JetStream, name string) map[string]string {
	bucket, all := testkit.Value(js.KeyValue(ctx, name)), map[string]string{}
	for _, key := range testkit.Value(bucket.Keys(ctx)) {
		if slices.Contains(f.misfits, key) {
			continue
		}
		value := testkit.Value(bucket.Get(ctx, key)).Value()
		d := json.NewDecoder(bytes.NewReader(value))
		d.UseNumber()
		var v any
		if f.Messages != nil {
			m := dynamicpb.NewMessage(f.Messages[len(f.Messages)-1])
			all[key] = fmt.Sprint(proto.Unmarshal(value, m), m)
		} else if json.Valid(value) && d.Decode(&v) == nil {
			all[key] = canonical(v)
		} else {
			all[key] = string(value)
		}
	}
	return all
}

// canonical prints JSON without its null and empty members, and without the quotes of strings.
func canonical(v any) string {
	var parts []string
	switch v := v.(type) {
	case nil:
	case map[string]any:
		for name, member := range v {
			if text := canonical(member); text != "" {
				parts = append(parts, name+"("+text+")")
			}
		}
		slices.Sort(parts)
	case []any:
		for _, element := range v {
			parts = append(parts, "["+canonical(element)+"]")
		}
	case json.Number:
		if _, whole := new(big.Int).SetString(v.String(), 10); !whole {
			return fmt.Sprint(testkit.Value(v.Float64()))
		}
		return v.String()
	default:
		return fmt.Sprint(v)
	}
	return strings.Join(parts, " ")
}
