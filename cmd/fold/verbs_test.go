package main

import (
	"bytes"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/cli"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/natskv"
	"github.com/typedfold/fold/runtime/store"
	"github.com/typedfold/fold/runtime/store/pebblestore"
)

// shelf is an object store in a folder.
type shelf struct{ dir, url string }

func newShelf(t *testing.T) shelf {
	dir := t.TempDir()
	return shelf{dir, "file://" + filepath.ToSlash(dir)}
}

// publish publishes a stopped fold with fold export.
func (w *world) publish(t *testing.T, s shelf, path string) exported {
	t.Helper()
	scratch := t.TempDir()
	defer empty(t, scratch)
	return read[exported](t, run(t, nil, "export", path, "--publish", s.url, "--key", "node/a", "--server", w.srv.URL(), "--scratch", scratch, "--json"))
}

// spoil changes one byte in the middle of each file with the given suffix.
func spoil(t *testing.T, dir, end string) {
	t.Helper()
	spoiled := 0
	err := filepath.WalkDir(dir, func(path string, e os.DirEntry, err error) error {
		if err != nil || e.IsDir() || !strings.HasSuffix(path, end) {
			return err
		}
		b, err := os.ReadFile(path)
		if err != nil || len(b) == 0 {
			return err
		}
		spoiled++
		b[len(b)/3] ^= 1
		return os.WriteFile(path, b, 0o600)
	})
	if err != nil || spoiled == 0 {
		t.Fatalf("%d files spoiled, %v", spoiled, err)
	}
}

func empty(t *testing.T, dir string) {
	t.Helper()
	if files, err := os.ReadDir(dir); err != nil || len(files) > 0 {
		t.Errorf("%s holds %v, %v", dir, files, err)
	}
}

// TestNewestGoodGeneration: damaged generations are skipped, and nothing is left behind if all are damaged.
func TestNewestGoodGeneration(t *testing.T) {
	w := newWorld(t, natskv.BucketConfig{}, natstest.Options{})
	s, args := newShelf(t), []string{"--key", "node/a"}
	w.put(t, "a")
	path, _ := w.fold(t, storeLog)
	w.publish(t, s, path)
	old := read[listing](t, run(t, nil, append([]string{"artifacts", s.url, "--json"}, args...)...)).Generations[0]
	w.put(t, "b")
	path, _ = w.fold(t, storePebble)
	e := w.publish(t, s, path)
	spoil(t, s.dir, e.Artifact.Name+".tar")
	scratch, at := t.TempDir(), t.TempDir()
	r := run(t, nil, append([]string{"verify", s.url, "--scratch", scratch, "--json"}, args...)...)
	if r.code != cli.ExitFailed {
		t.Errorf("a spoiled artifact: code %d, %s", r.code, r.out)
	}
	holdsAll(t, r.out, "artifact invalid", `"code": 1`)
	empty(t, scratch)
	if v := read[verified](t, run(t, nil, append([]string{"verify", s.url, "--generation", old.Name, "--json"}, args...)...)); v.Artifact.Name != old.Name || v.Store.Rows != 1 {
		t.Errorf("verified %+v", v)
	}
	if r := run(t, nil, append([]string{"import", s.url, "--to", at, "--generation", e.Artifact.Name}, args...)...); r.code != cli.ExitFailed {
		t.Errorf("a spoiled generation by name: code %d, %s", r.code, r.out)
	}
	empty(t, at)
	i := read[imported](t, run(t, nil, append([]string{"import", s.url, "--to", filepath.Join(at, "new"), "--json"}, args...)...))
	if i.Artifact.Name != old.Name || len(i.Refused) != 1 || !strings.Contains(i.Refused[0], e.Artifact.Name) {
		t.Errorf("imported %+v", i)
	}
	spoil(t, s.dir, old.Name+".tar")
	at = t.TempDir()
	for _, more := range [][]string{nil, {"--server", w.srv.URL()}} {
		r = run(t, nil, append(append([]string{"import", s.url, "--to", at}, args...), more...)...)
		if r.code != cli.ExitFailed {
			t.Errorf("nothing good: code %d, %s", r.code, r.out)
		}
		holdsAll(t, r.err, old.Name, e.Artifact.Name, "hint:")
		empty(t, at)
	}
}

// An artifact that has made room for another leaves its pointer behind.
func TestARemovedArtifactDoesNotHideAnEarlierOne(t *testing.T) {
	w, s := newWorld(t, natskv.BucketConfig{}, natstest.Options{}), newShelf(t)
	var names []string
	for _, key := range []string{"a", "b"} {
		w.put(t, key)
		path, _ := w.fold(t, storeLog)
		names = append(names, w.publish(t, s, path).Artifact.Name)
	}
	for _, file := range testkit.Value(filepath.Glob(filepath.Join(s.dir, "node", "a.*", names[1]+".*"))) {
		testkit.Must(t, os.Remove(file))
	}

	for _, verb := range []string{"artifacts", "verify"} {
		r := run(t, nil, verb, s.url, "--key", "node/a")
		if r.code != cli.ExitOK || strings.Contains(r.out, names[1]) {
			t.Errorf("fold %s exits with %d and prints %s%s; want 0, and only %s", verb, r.code, r.out, r.err, names[0])
		}
	}
}

func TestArtifactsAreListed(t *testing.T) {
	w := newWorld(t, natskv.BucketConfig{}, natstest.Options{})
	s := newShelf(t)
	args := []string{"artifacts", s.url, "--key", "node/a"}
	r := run(t, nil, args...)
	if r.code != cli.ExitOK {
		t.Errorf("none: code %d, %s", r.code, r.err)
	}
	holdsAll(t, r.out, "no artifacts")
	w.put(t, "a")
	path, _ := w.fold(t, storeLog)
	first := w.publish(t, s, path)
	w.put(t, "b", "c")
	path2, _ := w.fold(t, storePebble)
	second := w.publish(t, s, path2)
	l := read[listing](t, run(t, nil, append(args, "--json")...))
	if len(l.Generations) != 2 || l.Log != nil {
		t.Fatalf("listing %+v", l)
	}
	for i, e := range []exported{second, first} {
		g := l.Generations[i]
		if g.Name != e.Artifact.Name || g.Current != (i == 0) || g.Fresh != nil || g.About.Cursor != e.Artifact.Cursor || g.Stored == nil ||
			g.Age < 0 || g.Age > 3600 || g.About.Backend != e.Artifact.Backend || g.About.Bytes != e.Artifact.Bytes {
			t.Errorf("generation %d: %+v of %+v", i, g, g.About)
		}
	}
	stream, err := w.js.Stream(testkit.Context(t), "KV_test")
	if err == nil {
		err = stream.Purge(testkit.Context(t), jetstream.WithPurgeSequence(3))
	}
	if err != nil {
		t.Fatal(err)
	}
	args = append(args, "--server", w.srv.URL())
	l = read[listing](t, run(t, nil, append(args, "--json")...))
	if l.Log.First != 3 || l.Log.Last != 3 || !*l.Generations[0].Fresh || *l.Generations[1].Fresh {
		t.Errorf("listing %+v", l)
	}
	r = run(t, nil, args...)
	if r.code != cli.ExitOK {
		t.Errorf("code %d, %s", r.code, r.err)
	}
	holdsAll(t, r.out, "revisions 3 to 3", "fresh, newest", "stale", "pebble", "append-log")
	w.put(t, "d", "e", "f")
	if err := stream.Purge(testkit.Context(t), jetstream.WithPurgeSequence(6)); err != nil {
		t.Fatal(err)
	}
	if r = run(t, nil, args...); r.code != cli.ExitFailed || strings.Contains(r.out, "fresh") || r.err != "" {
		t.Errorf("all stale: code %d, %s%s", r.code, r.out, r.err)
	}
	r = run(t, nil, "import", s.url, "--key", "node/a", "--bucket", "test", "--server", w.srv.URL(), "--to", filepath.Join(t.TempDir(), "x"))
	if r.code != cli.ExitFailed {
		t.Errorf("import of stale ones: code %d, %s", r.code, r.out)
	}
	holdsAll(t, r.err, "hint:", "window")
}

// TestExportLeavesTheStore: its rows, and the reserve of disk space that the fold made or did not make.
func TestExportLeavesTheStore(t *testing.T) {
	for _, ballast := range []int64{-1, 1 << 20} {
		dir := t.TempDir()
		s, err := pebblestore.Open(dir, pebblestore.Options{BallastBytes: ballast})
		if err != nil {
			t.Fatal(err)
		}
		to := filepath.Join(t.TempDir(), "export")
		r := run(t, nil, "export", dir, "--to", to)
		if r.code != cli.ExitFailed {
			t.Errorf("an open store: code %d, %s", r.code, r.out)
		}
		holdsAll(t, r.err, "open already", "hint: the node is running")
		if err := s.Close(); err != nil {
			t.Fatal(err)
		}
		if r := run(t, nil, "export", dir, "--to", to, "--allow-incomplete"); r.code != cli.ExitOK {
			t.Errorf("code %d, %s", r.code, r.err)
		}
		info, err := os.Stat(filepath.Join(dir, "ballast"))
		if ballast < 0 && !os.IsNotExist(err) || ballast > 0 && (err != nil || info.Size() != ballast) {
			t.Errorf("a reserve of %d bytes is %v, %v", ballast, info, err)
		}
	}
}

func TestProgressReportsCounts(t *testing.T) {
	var out bytes.Buffer
	p := &progress{to: &out}
	p.step("importing x")
	p.rows.Add(3)
	p.bytes.Store(70)
	p.report(4 * time.Second)
	if out.String() != "fold: importing x, 3 rows read, 70 bytes moved (4s)\n" {
		t.Errorf("printed %q", &out)
	}
}

// TestValuesDiffer: two stores with other values under one revision.
func TestValuesDiffer(t *testing.T) {
	args := []string{"diff", "--json"}
	for _, value := range []string{"one", "two"} {
		dir := t.TempDir()
		s, err := kinds[storeLog](dir)
		if err != nil {
			t.Fatal(err)
		}
		b := &store.Batch{Updates: []kv.Update{{Key: "a", Op: kv.OpPut, Version: kv.Revision(1), Value: []byte(value)}}}
		if err := s.Apply(testkit.Context(t), b, kv.CursorAt(1)); err != nil {
			t.Fatal(err)
		}
		if err := s.Close(); err != nil {
			t.Fatal(err)
		}
		args = append(args, filepath.Join(dir, "a.log"))
	}
	r := run(t, nil, args...)
	if d := read[difference](t, r); r.code != cli.ExitFailed || d.Differ != 1 || d.Equal != 0 {
		t.Errorf("code %d, %+v", r.code, d)
	}
}
