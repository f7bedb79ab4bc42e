#!/bin/sh
# Rewrites old/ and data.zip with the first release.
set -eu
cd "$(dirname "$0")/../../../.."
root=$PWD pkg=internal/proof/compat

rm -rf .tmp/release
mkdir -p .tmp/release/$pkg
git archive 7a67847 | tar -x -C .tmp/release
cp -R $pkg/. .tmp/release/$pkg
cd .tmp/release

cp $pkg/testdata/old.proto proto
go tool -modfile=tools/go.mod buf generate --path proto/old.proto
# make checkgenerate expects *.pb.go and *.fold.go to be the output of the current plugins.
mv $pkg/testdata/old/old.pb.go $pkg/testdata/old/old.go
mv $pkg/testdata/old/oldfold/old.fold.go $pkg/testdata/old/oldfold/oldfold.go

go run ./$pkg/testdata/write $pkg/testdata/data.zip
cp -R $pkg/testdata/old $pkg/testdata/data.zip "$root/$pkg/testdata"
