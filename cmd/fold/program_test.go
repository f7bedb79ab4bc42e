package main

import (
	"bytes"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/cli"
	"github.com/typedfold/fold/internal/testkit"
	foldtestv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1"
	ft "github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1/foldtestv1fold"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/natskv"
	"github.com/typedfold/fold/runtime/store"
	"github.com/typedfold/fold/runtime/store/logstore"
	"github.com/typedfold/fold/runtime/store/pebblestore"
)

// result is one run of the command.
type result struct {
	code     int
	out, err string
}

func run(t *testing.T, env map[string]string, args ...string) result {
	t.Helper()
	return runProgram(t, &program{}, env, args)
}

// runProgram is run for a program that has an input.
func runProgram(t *testing.T, p *program, env map[string]string, args []string) result {
	t.Helper()
	var out, errs bytes.Buffer
	p.env = func(name string) string { return env[name] }
	p.Stdout, p.Stderr, p.progressAfter = &out, &errs, time.Minute
	ctx := testkit.Context(t)
	code := p.run(ctx, args)
	if ctx.Err() != nil {
		t.Errorf("fold %q did not end by itself", args)
	}
	checkPrinted(t, args, out.String()+errs.String())
	return result{code, out.String(), errs.String()}
}

// world is a server with a bucket, and what a test does to both.
type world struct {
	srv    *natstest.Server
	js     jetstream.JetStream
	bucket *natskv.Bucket
}

func newWorld(t *testing.T, cfg natskv.BucketConfig, o natstest.Options) *world {
	t.Helper()
	w := &world{srv: natstest.New(t, o)}
	nc, err := w.srv.Connect()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(nc.Close)
	if w.js, err = jetstream.New(nc); err != nil {
		t.Fatal(err)
	}
	w.create(t, cfg)
	return w
}

func (w *world) create(t *testing.T, cfg natskv.BucketConfig) {
	t.Helper()
	var err error
	if w.bucket, err = natskv.Open(testkit.Context(t), w.js, "test", cfg); err != nil {
		t.Fatal(err)
	}
}

func (w *world) put(t *testing.T, names ...string) {
	t.Helper()
	for _, name := range names {
		if _, err := ft.NewRouteWriter(w.bucket).Put(testkit.Context(t), &foldtestv1.Route{Tenant: "t", Domain: name, NodeId: "n"}); err != nil {
			t.Fatal(err)
		}
	}
}

// moveOn takes the log past the cursor of a fold that stopped at revision 3.
func (w *world) moveOn(t *testing.T) {
	t.Helper()
	w.put(t, "a", "b", "d", "e")
	s, err := w.js.Stream(testkit.Context(t), "KV_test")
	if err != nil {
		t.Fatal(err)
	}
	if err := s.Purge(testkit.Context(t), jetstream.WithPurgeSequence(6)); err != nil {
		t.Fatal(err)
	}
}

// kinds are the stores that a fold may be in, as a fold that was closed leaves them.
var kinds = map[string]func(dir string) (store.Store, error){
	storePebble: func(dir string) (store.Store, error) {
		return pebblestore.Open(dir, pebblestore.Options{BallastBytes: -1})
	},
	storeLog: func(dir string) (store.Store, error) {
		return logstore.Open(filepath.Join(dir, "a.log"), logstore.Options{})
	},
}

// fold runs a fold until it has caught up, and returns the paths of its store and of an export.
func (w *world) fold(t *testing.T, kind string) (path, export string) {
	t.Helper()
	dir := t.TempDir()
	s, err := kinds[kind](dir)
	if err != nil {
		t.Fatal(err)
	}
	b := runtime.NewBuilder(w.bucket, s, runtime.Options{Logger: slog.New(slog.DiscardHandler)})
	if _, err := ft.RegisterRoute(b); err != nil {
		t.Fatal(err)
	}
	f, err := b.Start(testkit.Context(t))
	if err != nil {
		t.Fatal(err)
	}
	if err := f.WaitHydrated(testkit.Context(t)); err != nil {
		t.Fatal(err)
	}
	export = filepath.Join(t.TempDir(), "export")
	if _, err := f.Export(testkit.Context(t), export); err != nil {
		t.Fatal(err)
	}
	if err := f.Close(); err != nil {
		t.Fatal(err)
	}
	if kind == storeLog {
		return filepath.Join(dir, "a.log"), export
	}
	return dir, export
}

// explain runs fold repair --explain.
func (w *world) explain(t *testing.T, path string, args ...string) result {
	t.Helper()
	return run(t, nil, append([]string{"repair", "--explain", "--server", w.srv.URL(), "--scratch", t.TempDir(), "--dir", path}, args...)...)
}

func holdsAll(t *testing.T, text string, parts ...string) {
	t.Helper()
	for _, part := range parts {
		if !strings.Contains(text, part) {
			t.Errorf("no %q in\n%s", part, text)
		}
	}
}

func (w *world) state(t *testing.T) string {
	t.Helper()
	s, err := w.js.Stream(testkit.Context(t), "KV_test")
	if err != nil {
		t.Fatal(err)
	}
	i := s.CachedInfo().State
	return fmt.Sprintf("%d to %d, %d messages, %d consumers", i.FirstSeq, i.LastSeq, i.Msgs, i.Consumers)
}

// TestUnreachable: a server that hangs up, and one that never answers.
func TestUnreachable(t *testing.T) {
	t.Parallel()
	w := newWorld(t, natskv.BucketConfig{}, natstest.Options{})
	w.put(t, "a")
	path, _ := w.fold(t, storeLog)
	closing, err := net.Listen("tcp", "127.0.0.1:0")
	testkit.Must(t, err)
	defer closing.Close()
	go func() {
		for {
			c, err := closing.Accept()
			if err != nil {
				return
			}
			c.Close()
		}
	}()
	silent, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer silent.Close()
	for name, server := range map[string]string{"closing": closing.Addr().String(), "silent": silent.Addr().String()} {
		args := []string{"repair", "--explain", "--dir", path, "--timeout", "1s", "--server", "nats://user:geheim@" + server}
		r := run(t, nil, args...)
		if r.code != cli.ExitUnreachable || r.out != "" {
			t.Errorf("%s: code %d, %s%s", name, r.code, r.out, r.err)
		}
		j := run(t, nil, append(args, "--json")...)
		holdsAll(t, j.out, `"code": 3`)
		if strings.Contains(r.err+j.out+j.err, "geheim") {
			t.Errorf("%s: a secret was printed: %s%s", name, r.err, j.out)
		}
	}
}

func TestCredentials(t *testing.T) {
	w := newWorld(t, natskv.BucketConfig{}, natstest.Options{User: "node", Password: "geheim"})
	w.put(t, "a")
	path, _ := w.fold(t, storeLog)
	args := []string{"repair", "--explain", "--dir", path}
	for name, c := range map[string]struct {
		env  map[string]string
		args []string
		code int
	}{
		"environment":    {env: map[string]string{"NATS_USER": "node", "NATS_PASSWORD": "geheim"}},
		"flag":           {env: map[string]string{"NATS_USER": "x", "NATS_PASSWORD": "geheim"}, args: []string{"--user", "node"}},
		"none":           {code: cli.ExitUnreachable},
		"wrong":          {env: map[string]string{"NATS_USER": "node", "NATS_PASSWORD": "verkehrt"}, code: cli.ExitUnreachable},
		"no such file":   {args: []string{"--creds", filepath.Join(t.TempDir(), "none.creds")}, code: cli.ExitUsage},
		"no seed":        {args: []string{"--creds", "program_test.go"}, code: cli.ExitUsage},
		"no authority":   {args: []string{"--tlsca", "program_test.go"}, code: cli.ExitUsage},
		"no certificate": {args: []string{"--tlscert", filepath.Join(t.TempDir(), "none.pem")}, code: cli.ExitUsage},
		"quoted URL":     {args: []string{"--server", `"nats://node:geheim@127.0.0.1:1"`}, code: cli.ExitUsage},
		"no such port":   {args: []string{"--server", "127.0.0.1:70000"}, code: cli.ExitUsage},
		"no credentials": {env: map[string]string{"NATS_CREDS_BASE64": "geheim"}, code: cli.ExitUsage},
	} {
		env := map[string]string{"NATS_URL": w.srv.URL()}
		maps.Copy(env, c.env)
		r := run(t, env, append(args, c.args...)...)
		if r.code != c.code {
			t.Errorf("%s: code %d, %s%s", name, r.code, r.out, r.err)
		}
		if strings.Contains(r.out+r.err, "geheim") || strings.Contains(r.out+r.err, "verkehrt") {
			t.Errorf("%s: a secret was printed: %s%s", name, r.out, r.err)
		}
	}
}

func TestLockedStore(t *testing.T) {
	for kind, open := range kinds {
		dir := t.TempDir()
		s, err := open(dir)
		if err != nil {
			t.Fatal(err)
		}
		path := map[string]string{storePebble: dir, storeLog: filepath.Join(dir, "a.log")}[kind]
		r := run(t, nil, "repair", "--explain", "--dir", path)
		if r.code != cli.ExitFailed {
			t.Errorf("%s: code %d, %s", kind, r.code, r.err)
		}
		holdsAll(t, r.err, "open already", "hint: the node is running")
		if err := s.Close(); err != nil {
			t.Fatal(err)
		}
		r = run(t, nil, "repair", "--explain", "--dir", path)
		if r.code != cli.ExitUsage || !strings.Contains(r.err, "--bucket") {
			t.Errorf("%s without a fold's record: code %d, %s", kind, r.code, r.err)
		}
	}
}

func TestProgress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var out bytes.Buffer
		p := &progress{to: &out, every: cli.ProgressInterval}
		stop := p.start()
		p.step("listing the bucket")
		time.Sleep(cli.ProgressInterval - 1)
		synctest.Wait()
		if out.Len() != 0 {
			t.Errorf("too early: %s", &out)
		}
		p.listed.Add(7)
		time.Sleep(time.Nanosecond)
		synctest.Wait()
		if out.String() != "fold: listing the bucket, 7 keys listed (2s)\n" {
			t.Errorf("printed %q", &out)
		}
		stop()
		time.Sleep(time.Minute)
		if strings.Count(out.String(), "\n") != 1 {
			t.Errorf("printed %q", &out)
		}
	})
}

const slipstreamArtifact = "../../runtime/artifact/testdata/slipstream/artifact"

func succeeds(t *testing.T, env map[string]string, args ...string) result {
	t.Helper()
	r := run(t, env, args...)
	if r.code != cli.ExitOK {
		t.Fatalf("%q: code %d\n%s%s", args, r.code, r.out, r.err)
	}
	return r
}
