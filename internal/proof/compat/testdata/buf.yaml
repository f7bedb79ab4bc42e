version: v2
modules:
  - path: proto
  - path: third_party
lint:
  use:
    - BASIC # stored data has the names of these packages, which have no version
