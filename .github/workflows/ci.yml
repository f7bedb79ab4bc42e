name: ci

on:
  pull_request:
  push:
    branches: [main]
    tags: ["v[0-9]+.[0-9]+.[0-9]+", "v[0-9]+.[0-9]+.[0-9]+-*"]

permissions:
  contents: read

concurrency:
  group: ci-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  make:
    runs-on: ubuntu-latest
    timeout-minutes: 90
    strategy:
      fail-fast: false
      matrix:
        target: [check, test, test-long, race-short, vuln, api, bench-build]
        go: ["1.27"]
        include:
          - {target: test, go: stable}
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0 # make api needs the last release
          persist-credentials: false
      - uses: actions/setup-go@v6
        id: go
        with:
          go-version: ${{ matrix.go }}
          check-latest: true # the newest patch, since make vuln checks the standard library too
          cache: false # the jobs would share one entry, though each compiles something else
      - uses: actions/cache@v4
        with:
          path: ~/.cache/go-build
          key: go-${{ matrix.target }}-${{ steps.go.outputs.go-version }}-${{ hashFiles('go.sum', 'tools/go.sum', 'Makefile') }}
          restore-keys: go-${{ matrix.target }}-${{ steps.go.outputs.go-version }}-
      - run: go clean -testcache # reuse what was compiled, but run every test
      - run: make ${{ matrix.target }}

  # Builds all that a release has, also for a pull request, without the permission to publish it.
  release:
    runs-on: ubuntu-latest
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/setup-go@v6
        id: go
        with:
          go-version: "1.27"
          check-latest: true
          cache: false
      - uses: actions/cache@v4
        if: github.ref_type != 'tag' # what is published is compiled from source
        with:
          path: ~/.cache/go-build
          key: go-release-${{ steps.go.outputs.go-version }}-${{ hashFiles('go.sum', 'tools/go.sum', 'Makefile') }}
          restore-keys: go-release-${{ steps.go.outputs.go-version }}-
      - run: make release VERSION="$VERSION"
        env:
          VERSION: ${{ github.ref_type == 'tag' && github.ref_name || github.sha }}
      - name: Build the image # it has no RUN, so arm64 needs no emulator
        run: |
          buildah build --platform linux/amd64,linux/arm64 --manifest fold -f deploy/Containerfile dist
          buildah manifest push --all fold oci-archive:dist/image.tar
      - uses: actions/upload-artifact@v4
        if: github.ref_type == 'tag'
        with:
          name: dist
          path: |
            dist/*.tar.gz
            dist/*.cdx.json
            dist/SHA256SUMS
            dist/image.tar
          if-no-files-found: error
          overwrite: true

  publish:
    if: github.ref_type == 'tag'
    needs: [make, release]
    runs-on: ubuntu-latest
    timeout-minutes: 20
    permissions:
      contents: write
      packages: write
    env:
      GH_TOKEN: ${{ github.token }}
      GH_REPO: ${{ github.repository }}
      TAG: ${{ github.ref_name }}
    steps:
      - uses: actions/download-artifact@v5
        with:
          name: dist
      - run: sha256sum --check SHA256SUMS
      - name: Push the image # first, so that no release names an image that is missing
        run: |
          skopeo login --username "$GITHUB_ACTOR" --password-stdin ghcr.io <<<"$GH_TOKEN"
          skopeo copy --all oci-archive:image.tar "docker://ghcr.io/${GH_REPO,,}:$TAG"
      - name: Create the release
        env:
          PRERELEASE: ${{ contains(github.ref_name, '-') }}
        run: |
          changelog=$GITHUB_SERVER_URL/$GH_REPO/blob/$TAG/CHANGELOG.md
          gh release create "$TAG" --verify-tag --title "$TAG" --prerelease="$PRERELEASE" \
            --notes "See the [changelog]($changelog). The image is \`ghcr.io/${GH_REPO,,}:$TAG\`." \
            ./*.tar.gz ./*.cdx.json SHA256SUMS
