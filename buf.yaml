version: v2
modules:
  - path: proto
  - path: examples/adopt/proto
  - path: examples/routes/proto
  - path: examples/hashring/proto
  - path: examples/ledger/proto
  - path: internal/testkit/foldtest/proto
lint:
  use:
    - STANDARD
