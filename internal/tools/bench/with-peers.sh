#!/bin/sh
# Runs a command on a benchmark that imports other modules: with-peers.sh FOLDER 'MODULE@VERSION ...' go build ...
# The modules go into a copy of go.mod. The benchmark's files have the tag "ignore", so that go mod tidy skips them.
set -eu
folder=$(dirname "$0")/$1
modules=$2
shift 2
tmp=$(mktemp -d)
trap 'rm -rf "$tmp"' EXIT
cp go.mod go.sum "$tmp/"
for module in $modules; do
	"${GO:-go}" mod edit -require="$module" "$tmp/go.mod"
done
GOFLAGS="${GOFLAGS:-} -mod=mod -modfile=$tmp/go.mod" "$@" "$folder"/*.go
