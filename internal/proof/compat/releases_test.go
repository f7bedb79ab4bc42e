package compat

import (
	"archive/zip"
	"context"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/nats-io/nats.go"
	"golang.org/x/net/idna"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/client"
	"github.com/typedfold/fold/internal/capability"
	"github.com/typedfold/fold/internal/store/groups"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
	runtime "github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/store"
	"github.com/typedfold/fold/runtime/store/pebblestore"
	"github.com/typedfold/fold/server"
)

// readFunc is the function Read of a release's program.
type readFunc func(ctx context.Context, nc *nats.Conn, nova *client.Client, dir string, opt fold.Option) string

// checkRelease runs a release's program on the data that the release has written. The program must report what it did
// in that release, and nothing may be rebuilt or repaired.
func checkRelease(t *testing.T, commit string, read readFunc) {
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

	got := read(ctx, nc, testkit.Value(client.New("http://"+l.Addr().String())), dir, func(c *fold.Config) {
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
