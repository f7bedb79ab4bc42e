package main

import (
	"context"
	"encoding/json"
	"maps"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/typedfold/fold/internal/cli"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/natskv"
)

// on runs a verb on the world's server.
func (w *world) on(t *testing.T, args ...string) result {
	t.Helper()
	return run(t, map[string]string{"NATS_URL": w.srv.URL()}, args...)
}

// ok runs a verb on the world's server and returns its output.
func (w *world) ok(t *testing.T, args ...string) string {
	t.Helper()
	r := w.on(t, args...)
	if r.code != cli.ExitOK || r.err != "" {
		t.Errorf("%q: code %d, %s%s", args, r.code, r.out, r.err)
	}
	return r.out
}

func (w *world) last(t *testing.T) uint64 {
	t.Helper()
	info, err := w.bucket.Info(testkit.Context(t))
	if err != nil {
		t.Fatal(err)
	}
	return info.Last
}

// put-back and revert write through pair.fence, which reads the record before their first write.
func TestFirstFenceStopsACommandThatWrites(t *testing.T) {
	t.Parallel()
	w := newWorld(t, natskv.BucketConfig{}, natstest.Options{})
	fenced, err := (&pair{bucket: w.bucket}).fence(testkit.Context(t), "")
	if err != nil {
		t.Fatal(err)
	}
	put := func(ctx context.Context, fence uint64) error {
		_, err := w.bucket.Put(ctx, "row", nil, kv.PutOptions{Fence: fence})
		return err
	}
	if err := fenced(testkit.Context(t), put); err != nil {
		t.Fatal(err)
	}
	w.ok(t, "fence", "test", "hold")
	before := w.last(t)
	if err := fenced(testkit.Context(t), put); err == nil || w.last(t) != before {
		t.Errorf("a write after the fence: %v", err)
	}
}

// failed is an error as scripts read it.
type failed struct {
	Error, Hint, Outcome string
	Code                 int
}

func (r result) failed(t *testing.T) (f failed) {
	t.Helper()
	if err := json.Unmarshal([]byte(r.out), &f); err != nil || f.Error == "" || f.Code != r.code || r.err != "" {
		t.Errorf("%v: code %d, %q and %q", err, r.code, r.out, r.err)
	}
	return f
}

func TestFenceWithTheServerAway(t *testing.T) {
	t.Parallel()
	w := newWorld(t, natskv.BucketConfig{}, natstest.Options{})
	w.srv.Stop()
	for _, args := range [][]string{{"fence", "test", "b"}, {"token", "test"}} {
		if f := w.on(t, append(args, "--timeout", "2s", "--json")...).failed(t); f.Code != cli.ExitUnreachable || f.Hint == "" || f.Outcome != "" {
			t.Errorf("%q: %+v", args, f)
		}
	}
}

func TestFenceWithCredentials(t *testing.T) {
	t.Parallel()
	w := newWorld(t, natskv.BucketConfig{}, natstest.Options{User: "ops", Password: "geheim"})
	for name, c := range map[string]struct {
		env  map[string]string
		code int
	}{
		"right": {map[string]string{"NATS_USER": "ops", "NATS_PASSWORD": "geheim"}, cli.ExitOK},
		"wrong": {map[string]string{"NATS_USER": "ops", "NATS_PASSWORD": "verkehrt"}, cli.ExitUnreachable},
		"none":  {nil, cli.ExitUnreachable},
	} {
		env := map[string]string{"NATS_URL": w.srv.URL()}
		maps.Copy(env, c.env)
		for _, args := range [][]string{{"fence", "test", "a"}, {"token", "test"}} {
			r := run(t, env, args...)
			if r.code != c.code || strings.Contains(r.out+r.err, "geheim") || strings.Contains(r.out+r.err, "verkehrt") {
				t.Errorf("%s, %q: code %d, %q and %q", name, args, r.code, r.out, r.err)
			}
		}
	}
}

// TestFenceWithoutAnAnswer: the error says that the token may be installed, and that the command can be repeated.
func TestFenceWithoutAnAnswer(t *testing.T) {
	t.Parallel()
	w, r := unansweredFence(t)
	if f := r.failed(t); f.Code != cli.ExitUnreachable || f.Outcome != "unknown" || !strings.Contains(f.Hint, "run the command again") {
		t.Errorf("%+v", f)
	}
	rec, err := w.bucket.FenceRecord(testkit.Context(t))
	if err != nil || rec.Token != "a" {
		t.Errorf("record %+v, %v", rec, err)
	}
	w.ok(t, "fence", "test", "a")
	if now, err := w.bucket.FenceRecord(testkit.Context(t)); err != nil || now != rec {
		t.Errorf("the same again: %+v after %+v, %v", now, rec, err)
	}
}

// unansweredFence runs a fold fence that the server executes, but whose answer is lost. If the command times out before it has
// sent its write, it runs again on another server with twice the time.
func unansweredFence(t *testing.T) (*world, result) {
	t.Helper()
	for timeout := time.Second; timeout < testkit.Patience; timeout *= 2 {
		w := newWorld(t, natskv.BucketConfig{}, natstest.Options{})
		link := natstest.NewRelay(t, w.srv.Addr())
		var sent atomic.Bool
		link.At("Nats-Batch-Commit", func() {
			link.Mute()
			sent.Store(true)
		})
		r := run(t, nil, "fence", "test", "a", "--server", link.URL(), "--timeout", timeout.String(), "--json")
		if sent.Load() {
			testkit.Eventually(t, "the server stores the fence", func() bool {
				rec, err := w.bucket.FenceRecord(testkit.Context(t))
				return err == nil && rec.Token != ""
			})
			return w, r
		}
	}
	t.Fatal("the command never sent its write")
	return nil, result{}
}

// silentServer returns the URL of a listener that never responds.
func silentServer(t *testing.T) string {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	testkit.Must(t, err)
	t.Cleanup(func() { _ = l.Close() })
	return "nats://" + l.Addr().String()
}
