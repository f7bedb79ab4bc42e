#!/bin/sh
# Compares the exported API of this checkout with that of a commit, and fails if a name in documented.txt has changed.
# Run it in the root of the repository, as make api does.
set -eu
GO=${GO:-go}
if ! commit=$(git rev-parse --quiet --verify "$1^{commit}"); then
	echo "this clone has no commit $1; if it is shallow, run: git fetch --unshallow" >&2
	exit 1
fi
module=$($GO list -m)
apidiff=$($GO tool -modfile=tools/go.mod -n apidiff)

# Reading a commit's API compiles that commit, so the result is kept.
released=$PWD/.tmp/api/$commit-$($GO env GOVERSION)
if [ ! -s "$released.api" ]; then
	mkdir -p "$released"
	git archive "$commit" | tar -x -C "$released"
	(cd "$released" && GOWORK=off "$apidiff" -m -w api "$module")
	mv "$released/api" "$released.api"
	rm -rf "$released"
fi

# apidiff exits with 0 whatever it finds. It also lists each internal package, so its output is shown only if it fails.
if ! report=$("$apidiff" -m -incompatible "$released.api" "$module" 2>&1); then
	printf '%s\n' "$report" >&2
	exit 1
fi
printf '%s\n' "$report" | $GO run ./internal/tools/api
echo "no documented name of $1 is gone or changed"
