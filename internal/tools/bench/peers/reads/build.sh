#!/bin/sh
# Builds the program of "make read-bench" as $1. bbolt and LMDB go into a copy of go.mod, so that no user depends on them.
set -eu
tmp=$(mktemp -d)
trap 'rm -rf "$tmp"' EXIT
cp go.mod go.sum "$tmp/"
go mod edit -require=go.etcd.io/bbolt@v1.5.0 -require=github.com/PowerDNS/lmdb-go@v1.9.3 "$tmp/go.mod"
go build -mod=mod -modfile="$tmp/go.mod" -o "$1" "$(dirname "$0")"/*.go
