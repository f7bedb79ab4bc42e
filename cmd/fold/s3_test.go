//go:build !firsttier

package main

import (
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/typedfold/fold/internal/cli"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/internal/testkit/s3test"
	"github.com/typedfold/fold/runtime/natskv"
)

// TestObjectStoreUnreachable: a server that never answers, whose URL has a secret.
func TestObjectStoreUnreachable(t *testing.T) {
	silent, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer silent.Close()
	t.Setenv("AWS_ACCESS_KEY_ID", "key")
	t.Setenv("AWS_SECRET_ACCESS_KEY", "geheim")
	url := "s3://bucket/folder?region=us-east-1&use_path_style=true&endpoint=http://user:geheim@" +
		silent.Addr().String()
	to := filepath.Join(t.TempDir(), "x")
	for _, args := range [][]string{{"artifacts", url}, {"verify", url}, {"import", url, "--to", to}} {
		r := run(t, nil, append(args, "--key", "a", "--timeout", "500ms")...)
		if r.code != cli.ExitUnreachable || strings.Contains(r.out+r.err, "geheim") {
			t.Errorf("%s: code %d, %s%s", args[0], r.code, r.out, r.err)
		}
	}
}

// TestS3RoundTrip: the same verbs against a server that enforces conditional writes.
func TestS3RoundTrip(t *testing.T) {
	srv := s3test.New(t)
	w := newWorld(t, natskv.BucketConfig{}, natstest.Options{})
	w.put(t, "a", "b")
	path, _ := w.fold(t, storePebble)
	s := shelf{url: strings.Replace(srv.Bucket(t), "?", "/folds?", 1)}
	e := w.publish(t, s, path)
	if !e.Published.Newest {
		t.Errorf("published %+v", e.Published)
	}
	args := []string{s.url, "--key", "node/a", "--json"}
	l := read[listing](t, run(t, nil, append([]string{"artifacts"}, args...)...))
	if len(l.Generations) != 1 || !l.Generations[0].Current {
		t.Errorf("listing %+v", l)
	}
	if v := read[verified](t, run(t, nil, append([]string{"verify"}, args...)...)); v.Store.Digest != w.digest(t) {
		t.Errorf("verified %+v", v)
	}
	secret := strings.Replace(s.url, "http%3A%2F%2F", "http%3A%2F%2Fuser%3Ageheim%40", 1)
	for _, more := range [][]string{nil, {"--json"}} {
		r := run(t, nil, append([]string{"verify", secret, "--key", "node/a"}, more...)...)
		isMasked := !strings.Contains(r.out+r.err, "geheim") && strings.Contains(r.out, "***")
		if r.code != cli.ExitOK || secret == s.url || !isMasked {
			t.Errorf("code %d, %s%s", r.code, r.out, r.err)
		}
	}
	to := filepath.Join(t.TempDir(), "new")
	i := read[imported](t, run(t, nil, append([]string{"import", "--to", to}, args...)...))
	if i.Artifact.Name != e.Artifact.Name {
		t.Errorf("imported %+v", i)
	}
	if d := read[difference](t, run(t, nil, "diff", path, to, "--json")); !d.Same || d.Equal != 2 {
		t.Errorf("difference %+v", d)
	}
}

// TestNothingIsExportedForNothing: an export that could not be published is not started.
func TestNothingIsExportedForNothing(t *testing.T) {
	srv := s3test.New(t)
	w := newWorld(t, natskv.BucketConfig{}, natstest.Options{})
	w.put(t, "a")
	path, _ := w.fold(t, storeLog)
	to := filepath.Join(t.TempDir(), "export")
	missing := strings.Replace(srv.Bucket(t), "s3://", "s3://missing-", 1)
	r := run(t, nil, "export", path, "--to", to, "--publish", missing, "--key", "a", "--server", w.srv.URL())
	if r.code == cli.ExitOK {
		t.Errorf("no such bucket: code %d, %s", r.code, r.out)
	}
	holdsAll(t, r.err, "no such bucket")
	s := newShelf(t)
	r = run(t, nil, "export", path, "--to", to, "--publish", s.url, "--key", "a",
		"--server", w.srv.URL(), "--bucket", "missing")
	if r.code == cli.ExitOK {
		t.Errorf("no log: code %d, %s", r.code, r.out)
	}
	w.srv.Stop()
	r = run(t, nil, "export", path, "--to", to, "--publish", s.url, "--key", "a",
		"--server", w.srv.URL(), "--timeout", "2s")
	if r.code != cli.ExitUnreachable {
		t.Errorf("no server: code %d, %s", r.code, r.err)
	}
	if _, err := os.Stat(to); !os.IsNotExist(err) {
		t.Errorf("it was exported: %v", err)
	}
	empty(t, s.dir)
}
