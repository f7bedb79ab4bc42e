#!/bin/sh
# Makes the fixture of the release whose commit is the argument. That release generates the code for the program, and
# runs it.
set -eu
cd "$(dirname "$0")/../../../.."

commit=$(git rev-parse --short=8 "${1:?usage: make fixture RELEASED=COMMIT}^{commit}")
testdata=internal/proof/compat/testdata
fixture=$PWD/$testdata/release$commit

if git cat-file -e "HEAD:$testdata/release$commit/data.zip" 2>/dev/null; then
	echo "the fixture of $commit is committed, and must stay as it is; set RELEASED to a new release" >&2
	exit 1
fi

rm -rf .tmp/release
mkdir -p .tmp/release "$fixture"
git archive "$commit" | tar -x -C .tmp/release
cp -R $testdata/buf.* $testdata/proto $testdata/third_party $testdata/program $testdata/writerelease .tmp/release/$testdata
cd .tmp/release
cp proto/fold/v1/options.proto $testdata/third_party/fold/v1

rm -r $testdata/program/pb
go -C $testdata tool -modfile="$PWD/tools/go.mod" buf generate
go run ./$testdata/writerelease "$fixture"
