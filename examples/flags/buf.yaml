version: v2
modules:
  - path: proto
  - path: third_party # a copy of fold's options; its Go code is in fold's module
