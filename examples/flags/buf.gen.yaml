version: v2
inputs:
  - directory: proto
plugins:
  - local: ["go", "run", "google.golang.org/protobuf/cmd/protoc-gen-go"]
    out: internal/gen
    opt: paths=source_relative
  - local: ["go", "run", "github.com/typedfold/fold/cmd/protoc-gen-fold"]
    out: internal/gen
    opt: paths=source_relative
    strategy: all # so that it can check all tables for overlapping keys
