package main

import (
	"context"
	"encoding/json"
	"errors"
	"maps"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/typedfold/fold/internal/cli"
	"github.com/typedfold/fold/internal/testkit"
	foldtestv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1"
	ft "github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1/foldtestv1fold"
	"github.com/typedfold/fold/internal/testkit/natstest"
	fold "github.com/typedfold/fold/runtime"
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

// write writes a row as a writer that presents a token.
func (w *world) write(t *testing.T, token string) error {
	t.Helper()
	_, err := ft.NewRouteWriter(w.bucket, fold.WithFencingToken(token)).Put(bounded(t), &foldtestv1.Route{Tenant: "t", Domain: "a", NodeId: "n"})
	return err
}

func (w *world) last(t *testing.T) uint64 {
	t.Helper()
	info, err := w.bucket.Info(bounded(t))
	if err != nil {
		t.Fatal(err)
	}
	return info.Last
}

// TestFenceFromTheShell: the installed token decides who may write, and is the one that is printed.
func TestFenceFromTheShell(t *testing.T) {
	t.Parallel()
	w := newWorld(t, natskv.BucketConfig{}, natstest.Options{})
	r := w.on(t, "token", "test")
	if r.code != cli.ExitOK || r.out != "\n" || !strings.Contains(r.err, `"test" has no fence record`) {
		t.Errorf("never fenced: code %d, %q and %q", r.code, r.out, r.err)
	}
	if s := read[tokenState](t, w.on(t, "token", "test", "--json")); s != (tokenState{Bucket: "test"}) {
		t.Errorf("never fenced: %+v", s)
	}
	if err := w.write(t, "gen-1"); !errors.Is(err, fold.ErrNoFence) {
		t.Errorf("a token where there is no fence: %v", err)
	}

	for _, token := range []string{"gen-1", "gen-2", "gen-1"} {
		before := w.last(t)
		out := w.ok(t, "fence", "test", token)
		if want := `Bucket "test" has the fencing token "` + token + `" above revision `; !strings.HasPrefix(out, want) {
			t.Errorf("printed %q, want %q", out, want)
		}
		if got := w.ok(t, "token", "test"); got != token+"\n" {
			t.Errorf("%q is installed, %q printed", token, got)
		}
		rec, err := w.bucket.FenceRecord(bounded(t))
		if err != nil || rec.Token != token || rec.Revision <= before {
			t.Errorf("record %+v, %v, after revision %d", rec, err, before)
		}
		want := tokenState{Bucket: "test", Fenced: true, FencingToken: token, Revision: rec.Revision}
		if s := read[tokenState](t, w.on(t, "token", "test", "--json")); s != want {
			t.Errorf("standing %+v, want %+v", s, want)
		}
		for _, presented := range []string{"", "gen-1", "gen-2"} {
			if err := w.write(t, presented); (err == nil) != (presented == token) || err != nil && !errors.Is(err, fold.ErrFencedOut) {
				t.Errorf("%q installed, %q presented: %v", token, presented, err)
			}
		}
	}

	// The same token changes nothing, and the answer is the log's last revision.
	rec, err := w.bucket.FenceRecord(bounded(t))
	if err != nil {
		t.Fatal(err)
	}
	f := read[fenced](t, w.on(t, "fence", "test", "gen-1", "--json"))
	if want := (fenced{Bucket: "test", FencingToken: "gen-1", Tail: w.last(t)}); f != want {
		t.Errorf("fenced %+v, want %+v", f, want)
	}
	if now, err := w.bucket.FenceRecord(bounded(t)); err != nil || now != rec {
		t.Errorf("an equal fence changed %+v to %+v, %v", rec, now, err)
	}

	if out := w.ok(t, "fence", "test", "--clear"); !strings.HasPrefix(out, `Bucket "test" has no fencing token above revision `) {
		t.Errorf("printed %q", out)
	}
	if err := w.write(t, "gen-1"); !errors.Is(err, fold.ErrFencedOut) {
		t.Errorf("a token after a clear: %v", err)
	}
	if err := w.write(t, ""); err != nil {
		t.Errorf("no token after a clear: %v", err)
	}
	r = w.on(t, "token", "test")
	if r.code != cli.ExitOK || r.out != "\n" || !strings.Contains(r.err, "its writers are those that present none") {
		t.Errorf("cleared: code %d, %q and %q", r.code, r.out, r.err)
	}
	if s := read[tokenState](t, w.on(t, "token", "test", "--json")); !s.Fenced || s.FencingToken != "" || s.Revision == 0 {
		t.Errorf("cleared: %+v", s)
	}
	f = read[fenced](t, w.on(t, "fence", "test", "--clear", "--json"))
	if want := (fenced{Bucket: "test", Tail: w.last(t)}); f != want {
		t.Errorf("cleared %+v, want %+v", f, want)
	}
}

// TestClearOfABucketWithoutAFence: it installs the empty token, so that writers check the fence from then on.
func TestClearOfABucketWithoutAFence(t *testing.T) {
	w := newWorld(t, natskv.BucketConfig{}, natstest.Options{})
	w.ok(t, "fence", "test", "--clear")
	if rec, err := w.bucket.FenceRecord(bounded(t)); err != nil || rec.Token != "" {
		t.Errorf("record %+v, %v", rec, err)
	}
	if err := w.write(t, ""); err != nil {
		t.Error(err)
	}
}

// put-back and revert write through pair.fence, which reads the record before their first write.
func TestFirstFenceStopsACommandThatWrites(t *testing.T) {
	t.Parallel()
	w := newWorld(t, natskv.BucketConfig{}, natstest.Options{})
	fenced, err := (&pair{bucket: w.bucket}).fence(bounded(t), "")
	if err != nil {
		t.Fatal(err)
	}
	put := func(ctx context.Context, fence uint64) error {
		_, err := w.bucket.Put(ctx, "row", nil, kv.PutOptions{Fence: fence})
		return err
	}
	if err := fenced(bounded(t), put); err != nil {
		t.Fatal(err)
	}
	w.ok(t, "fence", "test", "hold")
	before := w.last(t)
	if err := fenced(bounded(t), put); err == nil || w.last(t) != before {
		t.Errorf("a write after the fence: %v", err)
	}
}

func TestTokenWarnsOfAMaxAgeThatWasAddedLater(t *testing.T) {
	w := newWorld(t, natskv.BucketConfig{}, natstest.Options{})
	if _, err := w.bucket.InstallFence(bounded(t), "hold"); err != nil {
		t.Fatal(err)
	}
	stream, err := w.js.Stream(bounded(t), "KV_test")
	if err != nil {
		t.Fatal(err)
	}
	config := stream.CachedInfo().Config
	config.MaxAge = time.Hour
	for markers, want := range []string{"--marker-ttl", "the max age will remove it"} {
		config.SubjectDeleteMarkerTTL = time.Duration(markers) * time.Second
		if _, err := w.js.UpdateStream(bounded(t), config); err != nil {
			t.Fatal(err)
		}
		if r := w.on(t, "token", "test"); r.code != cli.ExitOK || r.out != "hold\n" || !strings.Contains(r.err, want) {
			t.Errorf("code %d, %s%s; want a warning with %q", r.code, r.out, r.err, want)
		}
	}
}

// TestTokenReadsOnly: it writes nothing, whatever it finds.
func TestTokenReadsOnly(t *testing.T) {
	t.Parallel()
	w := newWorld(t, natskv.BucketConfig{}, natstest.Options{})
	for range 2 {
		before := w.last(t)
		w.on(t, "token", "test")
		if now := w.last(t); now != before {
			t.Errorf("the log was at %d, and is at %d", before, now)
		}
		w.ok(t, "fence", "test", "a")
	}
}

// TestTokensArePrintedSafely: control characters are quoted, and no two tokens look the same.
func TestTokensArePrintedSafely(t *testing.T) {
	t.Parallel()
	w := newWorld(t, natskv.BucketConfig{}, natstest.Options{})
	for token, want := range map[string]string{
		"gen-42": "gen-42", "é b": "é b", "\x1b[2J": `"\x1b[2J"`, `"a"`: `"\"a\""`, "a\nb": `"a\nb"`, " ": `" "`, `a\b`: `"a\\b"`, "<&>": "<&>",
	} {
		if out := w.ok(t, "fence", "test", token); strings.ContainsAny(out, "\x1b") || strings.Count(out, "\n") != 1 {
			t.Errorf("%q: fence printed %q", token, out)
		}
		if got := w.ok(t, "token", "test"); got != want+"\n" {
			t.Errorf("%q: printed %q, want %q", token, got, want)
		}
		if s := read[tokenState](t, w.on(t, "token", "test", "--json")); s.FencingToken != token {
			t.Errorf("%q: JSON says %q", token, s.FencingToken)
		}
	}
	w.ok(t, "fence", "test", "--", "--clear")
	if got := w.ok(t, "token", "test"); got != "--clear\n" {
		t.Errorf("a token that looks like a flag: %q", got)
	}
}

// TestFenceUsage: a usage error changes nothing, and needs no server.
func TestFenceUsage(t *testing.T) {
	for name, c := range map[string]struct {
		args []string
		says string
		hint string
	}{
		"nothing":         {[]string{"fence"}, "fold fence BUCKET TOKEN|--clear", "fold fence --help"},
		"too many":        {[]string{"fence", "test", "a", "b"}, "got 3 arguments", "fold fence --help"},
		"no token":        {[]string{"fence", "test"}, "the token is missing", "--clear"},
		"empty":           {[]string{"fence", "test", ""}, "the token is empty", "--clear"},
		"both":            {[]string{"fence", "test", "a", "--clear"}, "both given", "only one"},
		"empty and clear": {[]string{"fence", "test", "", "--clear"}, "both given", "only one"},
		"no bucket":       {[]string{"fence", "", "a"}, "name is empty", "nats kv ls"},
		"long":            {[]string{"fence", "test", strings.Repeat("é", 19)}, "38 bytes, at most 36", "UUID"},
		"not UTF-8":       {[]string{"fence", "test", "\xff"}, "not UTF-8", "UUID"},
		"timeout":         {[]string{"fence", "test", "a", "--timeout", "0s"}, "--timeout", "such as 1m"},
		"token: nothing":  {[]string{"token"}, "fold token BUCKET", "fold token --help"},
		"token: too many": {[]string{"token", "test", "a"}, "got 2 arguments", "fold token --help"},
		"token: empty":    {[]string{"token", ""}, "name is empty", "nats kv ls"},
		"token: timeout":  {[]string{"token", "test", "--timeout", "-1s"}, "--timeout", "such as 1m"},
	} {
		r := run(t, map[string]string{"NATS_URL": silentServer(t)}, c.args...)
		if r.code != cli.ExitUsage || r.out != "" || !strings.Contains(r.err, c.says) || !strings.Contains(r.err, "hint: ") || !strings.Contains(r.err, c.hint) {
			t.Errorf("%s: code %d, %q and %q", name, r.code, r.out, r.err)
		}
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

// TestFenceRefusals covers a missing bucket, one that can't be fenced, an unreadable record, and a server that is down.
func TestFenceRefusals(t *testing.T) {
	t.Parallel()
	w := newWorld(t, natskv.BucketConfig{AtomicPublish: natskv.Off}, natstest.Options{})
	for _, args := range [][]string{{"fence", "KV_test", "a"}, {"token", "KV_test"}} {
		if f := w.on(t, append(args, "--json")...).failed(t); f.Code != cli.ExitFailed || !strings.Contains(f.Error, "not found") || !strings.Contains(f.Hint, "without KV_") {
			t.Errorf("%q: %+v", args, f)
		}
	}
	f := w.on(t, "fence", "test", "a", "--json").failed(t)
	if f.Code != cli.ExitFailed || !strings.Contains(f.Hint, "fold bucket check test --fix --batches") || f.Outcome != "" || w.last(t) != 0 {
		t.Errorf("no batches: %+v", f)
	}

	if err := w.js.DeleteStream(bounded(t), "KV_test"); err != nil {
		t.Fatal(err)
	}
	w.create(t, natskv.BucketConfig{})
	w.ok(t, "fence", "test", "a")
	if _, err := w.js.Publish(bounded(t), "$KV.test."+kv.FenceKey(0), []byte("x")); err != nil {
		t.Fatal(err)
	}
	r := w.on(t, "token", "test")
	if r.code != cli.ExitFailed || r.out != "" || !strings.Contains(r.err, "unreadable fence record") || !strings.Contains(r.err, "hint: another program") || !strings.Contains(r.err, "fold fence") {
		t.Errorf("a record that is none: code %d, %q and %q", r.code, r.out, r.err)
	}
	w.ok(t, "fence", "test", "a")
	if got := w.ok(t, "token", "test"); got != "a\n" {
		t.Errorf("encoded again: %q", got)
	}

	w.srv.Stop()
	for _, args := range [][]string{{"fence", "test", "b"}, {"token", "test"}} {
		if f := w.on(t, append(args, "--timeout", "2s", "--json")...).failed(t); f.Code != cli.ExitUnreachable || f.Hint == "" || f.Outcome != "" {
			t.Errorf("%q with the server away: %+v", args, f)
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
	testkit.Long(t)
	w := newWorld(t, natskv.BucketConfig{}, natstest.Options{})
	link := natstest.NewRelay(t, w.srv.Addr())
	link.At("Nats-Batch-Commit", link.Mute)
	f := run(t, nil, "fence", "test", "a", "--server", link.URL(), "--timeout", "3s", "--json").failed(t)
	if f.Code != cli.ExitUnreachable || f.Outcome != "unknown" || !strings.Contains(f.Hint, "run the command again") {
		t.Errorf("%+v", f)
	}
	rec, err := w.bucket.FenceRecord(bounded(t))
	if err != nil || rec.Token != "a" {
		t.Errorf("record %+v, %v", rec, err)
	}
	w.ok(t, "fence", "test", "a")
	if now, err := w.bucket.FenceRecord(bounded(t)); err != nil || now != rec {
		t.Errorf("the same again: %+v after %+v, %v", now, rec, err)
	}
}

// silentServer returns the URL of a listener that never responds.
func silentServer(t *testing.T) string {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	t.Cleanup(func() { _ = l.Close() })
	return "nats://" + l.Addr().String()
}
