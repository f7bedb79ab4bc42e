package compat

import (
	"archive/zip"
	"encoding/json"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/net/idna"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/client"
	"github.com/typedfold/fold/internal/proof/compat/testdata/program"
	"github.com/typedfold/fold/internal/proof/compat/testdata/program/pb"
	"github.com/typedfold/fold/internal/store/capability"
	"github.com/typedfold/fold/internal/store/groups"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/store"
	"github.com/typedfold/fold/runtime/store/pebblestore"
	"github.com/typedfold/fold/server"
)

// A store has the full names of its messages, and builds the indexes of a renamed table again. So a fixture must be
// read under the proto package that it was written with. That is releasefixtures, except that the fixtures of these
// releases have their folder's name as their package.
var ownPackage = []string{"release30e9ccdb", "releasefb19d336", "releasee7886991", "releasecb018b28"}

// TestReleases checks the fixtures that have the proto package of the linked messages.
func TestReleases(t *testing.T) {
	linked := string(new(pb.Rule).ProtoReflect().Descriptor().ParentFile().Package())
	for _, folder := range testkit.Value(filepath.Glob("testdata/release*")) {
		name := filepath.Base(folder)
		if name == linked || !slices.Contains(ownPackage, name) && !slices.Contains(ownPackage, linked) {
			t.Run(name, func(t *testing.T) { checkRelease(t, strings.TrimPrefix(name, "release")) })
		}
	}
}

// TestReleasesWithOwnPackage compiles and runs TestReleases for each of the other fixtures. The names of all packages
// have the same length, so replacing one leaves the encoded descriptor valid.
func TestReleasesWithOwnPackage(t *testing.T) {
	testkit.Long(t)
	messages := testkit.Value(filepath.Abs("testdata/program/pb/schema.pb.go"))
	source := string(testkit.Value(os.ReadFile(messages)))

	for _, name := range ownPackage {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			renamed, overlay := filepath.Join(dir, "schema.pb.go"), filepath.Join(dir, "overlay.json")
			testkit.Must(t, os.WriteFile(renamed, []byte(strings.ReplaceAll(source, "releasefixtures", name)), 0o644))
			files := map[string]any{"Replace": map[string]string{messages: renamed}}
			testkit.Must(t, os.WriteFile(overlay, testkit.Value(json.Marshal(files)), 0o644))

			// With an empty build cache, this compiles all that the package imports.
			ctx := testkit.Within(t, 20*time.Minute)
			test := exec.CommandContext(ctx, "go", "test", "-overlay", overlay, "-vet=off", "-v", "-run=^TestReleases$")
			out, err := test.CombinedOutput()
			if err != nil || !strings.Contains(string(out), "--- PASS: TestReleases/"+name) {
				t.Errorf("got %v, want a test of the fixture that passes:\n%s", err, out)
			}
		})
	}
}

// checkRelease runs the program on the data that a release has written. The program must report what it did in that
// release, and nothing may be rebuilt or repaired.
func checkRelease(t *testing.T, commit string) {
	ctx := testkit.Context(t)
	fixture := filepath.Join("testdata", "release"+commit)
	dir := extract(t, filepath.Join(fixture, "data.zip"))
	checkRowFile(t, filepath.Join(dir, "edge"))

	ns := natstest.New(t, natstest.Options{StoreDir: filepath.Join(dir, "nats")})
	nc := testkit.Value(ns.Connect())
	defer nc.Close()

	nova := testkit.Value(server.Open(ctx, server.Config{URL: ns.URL()}, server.Options{}))
	defer func() { testkit.Must(t, nova.Shutdown(ctx)) }()
	l := testkit.Value(net.Listen("tcp", "127.0.0.1:0"))
	go nova.Serve(l)

	// The entries of a host index depend on the toolchain's version of Unicode.
	otherUnicode := string(testkit.Value(os.ReadFile(filepath.Join(dir, "unicode-version")))) != idna.UnicodeVersion
	rebuild := func(p runtime.RebuildProgress) {
		if expected := otherUnicode && p.Table == "Rule"; !expected {
			t.Errorf("got a rebuild of %+v, want none", p)
		}
	}

	streams := testkit.Value(client.New("http://" + l.Addr().String()))
	got := program.Read(ctx, nc, streams, dir, func(c *fold.Config) {
		c.Logger = testkit.Logger(t, "node")
		c.Events.Rebuild = rebuild
		c.Events.RepairStarted = func(reason error) { t.Errorf("got a repair because of %q, want none", reason) }
	})
	want := testkit.Value(os.ReadFile(filepath.Join(fixture, "report.txt")))

	// Each report ends with an empty line, so they also differ here if one is shorter.
	wantLines := strings.Split(string(want), "\n")
	for i, line := range strings.Split(got, "\n") {
		if line != wantLines[i] {
			testkit.Released(t, "what "+commit+" has stored", line, wantLines[i])
			t.Fatalf("the report differs from line %d on:\n%s", i+1, got)
		}
	}
}

// checkRowFile checks that the store's row file is usable as it is. A node would replace it without a sign.
func checkRowFile(t *testing.T, dir string) {
	s := testkit.Value(pebblestore.Open(dir, pebblestore.Options{ReadOnly: true}))
	defer s.Close()

	file, asOf := capability.Groups(s)
	if file == nil {
		t.Fatal("the store does not use its row file with the groups of its indexes, want it to")
	}

	var row store.Value
	defer row.Release()
	if _, ok := file.Row(groups.RefOf([]byte("djob\x00t1\x00a3")), asOf, &row); !ok {
		t.Error("the row file can't return the row job.t1.a3, want it to")
	}
}

// extract returns a new folder with the files of an archive.
func extract(t *testing.T, archive string) string {
	t.Helper()

	z := testkit.Value(zip.OpenReader(archive))
	defer z.Close()

	dir := t.TempDir()
	testkit.Must(t, os.CopyFS(dir, z))
	return dir
}
