#!/bin/sh
# Builds and runs "make etcd-bench". etcd and its client go into modules of their own, so that no user depends on them.
# The servers' data goes to $TMPDIR, whose disk decides what a synced write costs.
set -eu
version=v3.7.4
tmp=$(mktemp -d)
trap 'rm -rf "$tmp"' EXIT
mkdir "$tmp/bin" "$tmp/data" "$tmp/server"

if ! command -v etcd >/dev/null; then
	go -C "$tmp/server" mod init server
	go -C "$tmp/server" get "go.etcd.io/etcd/server/v3@$version"
	go -C "$tmp/server" build -o "$tmp/bin/etcd" go.etcd.io/etcd/server/v3
fi
go build -o "$tmp/bin/nats-server" github.com/nats-io/nats-server/v2

cp go.mod go.sum "$tmp/"
go mod edit -require="go.etcd.io/etcd/client/v3@$version" "$tmp/go.mod"
go build -mod=mod -modfile="$tmp/go.mod" -o "$tmp/compare" "$(dirname "$0")"/*.go
PATH=$tmp/bin:$PATH "$tmp/compare" -dir "$tmp/data" "$@"
