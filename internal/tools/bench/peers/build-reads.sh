#!/bin/sh
# Builds the programs of "make read-bench" into the folder $1. The peers go into a copy of go.mod, so that no user depends on them.
set -eu
tmp=$(mktemp -d)
trap 'rm -rf "$tmp"' EXIT
cp go.mod go.sum "$tmp/"
go mod edit -require=go.etcd.io/bbolt@v1.5.0 -require=github.com/PowerDNS/lmdb-go@v1.9.3 -require=github.com/cilium/statedb@v0.9.5 "$tmp/go.mod"
for program in reads lookups; do
	go build -mod=mod -modfile="$tmp/go.mod" -o "$1/$program" "$(dirname "$0")/$program"/*.go
done
