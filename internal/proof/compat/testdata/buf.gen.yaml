version: v2
inputs:
  - directory: proto
plugins:
  - local: ["go", "run", "google.golang.org/protobuf/cmd/protoc-gen-go"]
    out: .
    opt: module=github.com/typedfold/fold/internal/proof/compat/testdata
  - local: ["go", "run", "github.com/typedfold/fold/cmd/protoc-gen-fold"]
    out: .
    opt: module=github.com/typedfold/fold/internal/proof/compat/testdata
    strategy: all
