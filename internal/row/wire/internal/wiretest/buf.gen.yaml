# Messages of the wire checker's tests; run from the repository's root.
version: v2
inputs:
  - directory: internal/row/wire/internal/wiretest
plugins:
  - local: ["go", "tool", "-modfile=tools/go.mod", "protoc-gen-go"]
    out: internal/row/wire/internal/wiretest
    opt: paths=source_relative
