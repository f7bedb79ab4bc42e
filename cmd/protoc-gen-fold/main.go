// protoc-gen-fold is a plugin for buf and protoc that generates typed tables over a NATS JetStream KV bucket from
// messages with the (fold.v1.table) option. For a file routes/v1/routes.proto that has tables it writes
// routesv1fold/routes.fold.go beside the code of protoc-gen-go, and for each package all.buckets.fold.go, with the schemas
// that fold.Open takes. protoc-gen-fold init sets up a project, and protoc-gen-fold generate runs buf in it.
//
// With buf, a buf.gen.yaml like this one calls it after protoc-gen-go, with the same out and opt:
//
//	version: v2
//	plugins:
//	  - local: protoc-gen-go
//	    out: gen
//	    opt: paths=source_relative
//	  - local: protoc-gen-fold
//	    out: gen
//	    opt: paths=source_relative
//	    strategy: all
//
// strategy: all shows the plugin all directories at once, so that it can compare the keys of all tables.
//
// Options:
//
//	package_suffix  appended to the Go package's name; the code goes into a package and folder of that name.
//	                Default "fold". Empty: the code goes into the message's own package.
//	keep_underscore true keeps an underscore at the start of that name, as in _typefold. By default it is removed,
//	                since go build ./... skips such folders.
//	remove_stale    the folders of the proto files and of the output, as in proto:gen. Generated files that a moved table
//	                or a renamed proto file has left there are removed. It needs paths=source_relative.
//	paths, module, M…, default_api_level, apilevelM…  as for protoc-gen-go.
package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"runtime/debug"
	"slices"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/pluginpb"

	"github.com/typedfold/fold/cmd/protoc-gen-fold/internal/foldgen"
	"github.com/typedfold/fold/cmd/protoc-gen-fold/internal/scaffold"
	"github.com/typedfold/fold/cmd/protoc-gen-fold/internal/stale"
)

const usage = `protoc-gen-fold is a plugin: buf and protoc run it, and talk to it over standard input and output.
See https://github.com/typedfold/fold for the options of a schema.
The plugin's own options are package_suffix, keep_underscore and remove_stale.

  init [ARG...]        start a project, copy an example, or add fold to a repository that uses buf; see init --help
  add-validate         copy protovalidate's validate.proto into the project
  generate [ARG...]    renew the project's copy of options.proto, and run buf generate; without a buf, Go compiles one
  -h, --help           print this text
  --version            print the version
`

func main() {
	if err := run(os.Args[1:], os.Stdin, os.Stdout); err != nil {
		fmt.Fprintln(os.Stderr, "protoc-gen-fold:", err)
		os.Exit(1)
	}
}

func run(args []string, in io.Reader, out io.Writer) error {
	if len(args) == 1 {
		switch args[0] {
		case "-h", "--help", "-help":
			_, err := io.WriteString(out, usage)
			return err
		case "--version", "-version":
			_, err := fmt.Fprintln(out, "protoc-gen-fold", version())
			return err
		}
	}
	if len(args) > 0 && args[0] == "init" {
		return initProject(args[1:], out)
	}
	if len(args) > 0 && args[0] == "add-validate" {
		if len(args) > 1 {
			return errors.New("add-validate takes no arguments; run it in the project's directory")
		}
		next, err := scaffold.AddValidate(".", os.Stderr)
		if err == nil {
			_, err = io.WriteString(out, next)
		}
		return err
	}
	if len(args) > 0 && args[0] == "generate" {
		return scaffold.Generate(context.Background(), args[1:], out, os.Stderr)
	}
	if len(args) > 0 {
		return fmt.Errorf("unknown argument %q; options are given by the caller, as opt in buf.gen.yaml", args[0])
	}
	wire, err := io.ReadAll(in)
	if err != nil {
		return fmt.Errorf("read request: %w", err)
	}
	req, err := foldgen.ReadRequest(wire)
	if err != nil {
		return fmt.Errorf("read request: %w", err)
	}
	res := foldgen.Run(req)
	if res.Error == nil {
		warnings := slices.Concat(
			foldgen.Warnings(req),
			scaffold.UnseenTables(".", foldgen.Buckets(req), fileNames(req)),
			scaffold.WrongPackages(".", req.GetParameter(), foldgen.GoPackages(req)))
		for _, text := range warnings {
			fmt.Fprintln(os.Stderr, text)
		}
		if err := stale.Remove(req, res); err != nil {
			return fmt.Errorf("option remove_stale: %w", err)
		}
	}
	wire, err = proto.Marshal(res)
	if err != nil {
		return fmt.Errorf("write response: %w", err)
	}
	_, err = out.Write(wire)
	return err
}

func fileNames(req *pluginpb.CodeGeneratorRequest) (names []string) {
	for _, f := range req.GetProtoFile() {
		names = append(names, f.GetName())
	}
	return names
}

func version() string {
	if info, ok := debug.ReadBuildInfo(); ok && info.Main.Version != "" {
		return info.Main.Version
	}
	return "(devel)"
}
