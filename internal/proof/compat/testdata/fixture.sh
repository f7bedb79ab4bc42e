#!/bin/sh
# Makes the fixture of the release whose commit is the argument: its generated code, its data and its test.
# A new fixture begins with the schema and the program of the newest one. To add a format, edit them and run this again.
set -eu
cd "$(dirname "$0")/../../../.."

commit=$(git rev-parse --short=8 "${1:?usage: make fixture RELEASED=COMMIT}^{commit}")
root=$PWD
pkg=internal/proof/compat
name=release$commit
dir=$pkg/testdata/$name
writer=$pkg/testdata/writerelease

if git cat-file -e "HEAD:$dir/data.zip" 2>/dev/null; then
	echo "the fixture of $commit is committed, and must stay as it is; set RELEASED to a new release" >&2
	exit 1
fi

# The writer imports the newest fixture.
newest=$(grep -o 'release[0-9a-f]\{8,\}' $writer/main.go)
rename() { sed "s/${newest#release}/$commit/g" "$1"; }

if [ ! -d "$dir" ]; then
	mkdir "$dir"
	for file in schema.proto write.go read.go; do
		rename "$pkg/testdata/$newest/$file" >"$dir/$file"
	done
	rename "$pkg/${newest}_test.go" >"$pkg/${name}_test.go"
	rename $writer/main.go >$writer/main.go.new
	mv $writer/main.go.new $writer/main.go
	newest=$name
fi

rm -rf .tmp/release
mkdir -p .tmp/release
git archive "$commit" | tar -x -C .tmp/release
mkdir -p ".tmp/release/$dir" .tmp/release/$writer
cp "$dir/write.go" "$dir/read.go" ".tmp/release/$dir"
cp "$dir/schema.proto" ".tmp/release/proto/$name.proto"
rename $writer/main.go >.tmp/release/$writer/main.go
cd .tmp/release

go tool -modfile=tools/go.mod buf generate --path "proto/$name.proto"
# make checkgenerate expects *.pb.go and *.fold.go to be the output of the current plugins.
mv "$dir/pb/$name.pb.go" "$dir/pb/messages.go"
for file in "$dir"/pb/pbfold/*.fold.go; do
	mv "$file" "${file%.fold.go}.go"
done

go run ./$writer "$dir"

rm -rf "${root:?}/$dir/pb"
cp -R "$dir/pb" "$dir/data.zip" "$dir/report.txt" "$root/$dir"
