package natstest

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/typedfold/fold/internal/testkit"
)

// Version is a release of nats-server, such as "2.10.27".
type Version string

// One release of each supported minor version. There is no 2.13.
const (
	V210 Version = "2.10.27"
	V211 Version = "2.11.17"
	V212 Version = "2.12.1"
	V214 Version = "2.14.0"
	V215 Version = "2.15.4"

	Oldest, Newest = V210, V215
)

// V2153 is the last release that stores a part of a batch at the account's limit.
const V2153 Version = "2.15.3"

// AtLeast reports whether v is 2.minor or newer.
func (v Version) AtLeast(minor int) bool {
	text, _, _ := strings.Cut(strings.TrimPrefix(string(v), "2."), ".")
	n, err := strconv.Atoi(text)
	return err == nil && n >= minor
}

// Versions returns the versions to test: the oldest, one in between and the newest. NATS_VERSIONS overrides that with
// "all" or with a list such as "2.10.27,2.12.1".
func Versions() []Version {
	list := os.Getenv("NATS_VERSIONS")
	switch list {
	case "":
		return []Version{Oldest, V211, Newest}
	case "all":
		return []Version{V210, V211, V212, V214, V2153, V215}
	}
	var versions []Version
	for v := range strings.SplitSeq(list, ",") {
		versions = append(versions, Version(strings.TrimSpace(v)))
	}
	return versions
}

// EachVersion runs test as a subtest for each of Versions. The calling test's name must start with TestServers, which
// is what `make servers` runs.
func EachVersion(t *testing.T, test func(t *testing.T, v Version)) {
	t.Helper()
	if !strings.HasPrefix(t.Name(), "TestServers") {
		t.Fatalf("natstest: %s must be named TestServers..., or `make servers` does not run it", t.Name())
	}
	testkit.Long(t)
	for _, v := range Versions() {
		t.Run(string(v), func(t *testing.T) { test(t, v) })
	}
}

// Binary returns the path of nats-server-<v> in the folder NATS_SERVERS or in the module's .tmp/servers. If neither has
// it, Binary builds it through the Go module proxy.
func (v Version) Binary(ctx context.Context) (string, error) {
	name := "nats-server-" + string(v)
	if dir := os.Getenv("NATS_SERVERS"); dir != "" {
		if path, err := exec.LookPath(filepath.Join(dir, name)); err == nil {
			return path, nil
		}
	}
	ctx, cancel := context.WithTimeout(ctx, 15*time.Minute)
	defer cancel()
	out, err := exec.CommandContext(ctx, "go", "env", "GOMOD", "GOEXE").Output()
	if err != nil {
		return "", fmt.Errorf("natstest: go env: %w", err)
	}
	gomod, exe, _ := strings.Cut(strings.TrimSpace(string(out)), "\n")
	path := filepath.Join(filepath.Dir(gomod), ".tmp", "servers", name+exe)
	if _, err := os.Stat(path); err == nil {
		return path, nil
	}
	if err := v.build(ctx, path, exe); err != nil {
		return "", fmt.Errorf("natstest: build %s (or put it into the folder NATS_SERVERS): %w", name, err)
	}
	return path, nil
}

// build installs into a folder of its own and renames, so that concurrent test binaries never see half a file.
func (v Version) build(ctx context.Context, path, exe string) error {
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		return err
	}
	dir, err := os.MkdirTemp(filepath.Dir(path), "build-*")
	if err != nil {
		return err
	}
	defer func() { _ = os.RemoveAll(dir) }()
	cmd := exec.CommandContext(ctx, "go", "install", "github.com/nats-io/nats-server/v2@v"+string(v))
	cmd.Env = append(os.Environ(), "GOBIN="+dir, testkit.GoFlags("-buildvcs=false"), "GOWORK=off")
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("%w\n%s", err, out)
	}
	return os.Rename(filepath.Join(dir, "nats-server"+exe), path)
}
