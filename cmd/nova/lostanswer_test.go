package main

import (
	"encoding/json"
	"io"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/typedfold/fold/internal/cli"
	"github.com/typedfold/fold/internal/nova"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
)

// piped is a nova append behind a relay, which has stored the line "one" and waits for more.
type piped struct {
	*running
	w     *world
	relay *natstest.Relay
	in    *io.PipeWriter
}

func startPiped(t *testing.T, token string) *piped {
	auth := filepath.Join(t.TempDir(), "auth.json")
	testkit.Must(t, os.WriteFile(auth, []byte(`{"grants":[
		{"name":"all","token":"all","namespaces":{"*":["read","append","admin"]}},
		{"name":"blind","token":"blind","namespaces":{"*":["append"]}}]}`), 0o600))
	p := &piped{w: serve(t, "--auth", auth)}
	p.w.env["NOVA_TOKEN"] = "all"
	p.w.ok(t, "", "create", addr)
	behind := strings.TrimPrefix(p.w.env["NOVA_SERVER"], "http://")
	p.relay = testkit.Value(natstest.StartRelay(natstest.Quality{}, func() string { return behind }))
	t.Cleanup(p.relay.Close)
	r, in := io.Pipe()
	t.Cleanup(func() { _ = in.Close() })
	env := map[string]string{"NOVA_SERVER": "http://" + p.relay.Addr(), "NOVA_TOKEN": token}
	args := []string{"append", addr, "--json", "--timeout", testkit.Patience.String()}
	p.in, p.running = in, startReporting(t, time.Millisecond, env, r, args...)
	p.write("one\n")
	p.reported(t, "1 record appended")
	return p
}

func (p *piped) write(text string) { _, _ = io.WriteString(p.in, text) }

// loseAnswer has the server store lines, and breaks the connection before the answer arrives. It calls meanwhile
// before the command can connect again.
func (p *piped) loseAnswer(t *testing.T, lines string, meanwhile func()) {
	release := p.relay.HoldDownloads()
	p.write(lines)
	testkit.Eventually(t, "stored", func() bool { return strings.HasSuffix(p.w.ok(t, "", "read", addr), lines) })
	meanwhile()
	p.relay.Set(natstest.Carrying)
	release()
}

// loseRequest breaks the connection before a line has reached the server.
func (p *piped) loseRequest(t *testing.T, line string, meanwhile func()) {
	arrived, proceed := make(chan bool, 1), make(chan bool)
	p.relay.At(strings.TrimSpace(line), func() { arrived <- true; <-proceed })
	p.write(line)
	testkit.Receive(t, "the request", arrived)
	meanwhile()
	p.relay.Set(natstest.Carrying)
	close(proceed)
}

// finish ends the input, and checks the exit code and the stream.
func (p *piped) finish(t *testing.T, code int, stream string) (f failure) {
	t.Helper()
	_ = p.in.Close()
	if got := p.wait(t); got != code {
		t.Errorf("got the exit code %d, want %d: %s", got, code, &p.out)
	}
	if got := p.w.ok(t, "", "read", addr); got != stream {
		t.Errorf("the stream has %q, want %q", got, stream)
	}
	testkit.Must(t, json.Unmarshal([]byte(p.out.String()), &f))
	return f
}

func TestAppendStoresEachLineOnceAfterALostConnection(t *testing.T) {
	t.Parallel()
	t.Run("a lost answer", func(t *testing.T) {
		p := startPiped(t, "all")
		p.loseAnswer(t, "one\ntwo\n", func() { p.w.ok(t, "other\n", "append", addr) })
		p.write("three\n")
		p.finish(t, cli.ExitOK, "one\none\ntwo\nother\nthree\n")
		holds(t, p.out.String(), `"records": 4`)
	})
	t.Run("a lost request", func(t *testing.T) {
		p := startPiped(t, "all")
		p.loseRequest(t, "the second\n", func() { p.w.ok(t, "other\n", "append", addr) })
		p.write("three\n")
		p.finish(t, cli.ExitOK, "one\nother\nthe second\nthree\n")
	})
	t.Run("a lost request of a token that can't read", func(t *testing.T) {
		p := startPiped(t, "blind")
		p.loseRequest(t, "the second\n", func() {})
		p.finish(t, cli.ExitOK, "one\nthe second\n")
	})
	t.Run("a request that arrives just before its resend", func(t *testing.T) {
		p := startPiped(t, "all")
		arrived, proceed := make(chan bool, 1), make(chan bool)
		p.loseRequest(t, "the second\n", func() { p.relay.At("the second", func() { arrived <- true; <-proceed }) })
		testkit.Receive(t, "the resend", arrived)
		p.w.ok(t, "the second\n", "append", addr)
		p.write("three\n")
		close(proceed)
		p.finish(t, cli.ExitOK, "one\nthe second\nthree\n")
	})
}

func TestAppendSaysWhatItCannotKnow(t *testing.T) {
	t.Parallel()
	inDoubt := func(t *testing.T, f failure, want lineRange) {
		t.Helper()
		if f.InDoubt == nil || *f.InDoubt != want || f.Outcome != nova.OutcomeUnknown || f.Appended.Records != 1 {
			t.Errorf("got %+v, want %v in doubt after one record", f, &want)
		}
	}
	t.Run("a token that can't read", func(t *testing.T) {
		p := startPiped(t, "blind")
		p.loseAnswer(t, "two\nthree\n", func() {})
		inDoubt(t, p.finish(t, cli.ExitUnreachable, "one\ntwo\nthree\n"), lineRange{2, 3})
	})
	t.Run("another writer with equal lines", func(t *testing.T) {
		p := startPiped(t, "all")
		p.loseAnswer(t, "two\n", func() { p.w.ok(t, "two\n", "append", addr) })
		inDoubt(t, p.finish(t, cli.ExitUnreachable, "one\ntwo\ntwo\n"), lineRange{2, 2})
	})
	t.Run("a request that arrives after its resend", func(t *testing.T) {
		p := startPiped(t, "all")
		p.loseRequest(t, "the second\n", func() {})
		p.reported(t, "2 records appended")
		p.w.ok(t, "the second\n", "append", addr)
		f := p.finish(t, cli.ExitFailed, "one\nthe second\nthe second\n")
		if got := p.w.ok(t, "", strings.Fields(strings.Split(f.Hint, "`")[1])[1:]...); got != "the second\n" {
			t.Errorf("%s: got %q, want the copy", f.Hint, got)
		}
	})
}

func TestAppendOutlastsLostAnswersOfAnHTTP1Proxy(t *testing.T) {
	t.Parallel()
	w := serve(t)
	next := httputil.NewSingleHostReverseProxy(testkit.Value(url.Parse(w.env["NOVA_SERVER"])))
	var appends atomic.Int32
	web := httptest.NewServer(http.HandlerFunc(func(out http.ResponseWriter, q *http.Request) {
		if !strings.HasSuffix(q.URL.Path, "/Append") {
			next.ServeHTTP(out, q)
			return
		}
		switch appends.Add(1) % 3 {
		case 0:
			next.ServeHTTP(out, q)
			return
		case 1:
			next.ServeHTTP(httptest.NewRecorder(), q)
		}
		_, _ = io.Copy(io.Discard, q.Body)
		out.WriteHeader(http.StatusBadGateway)
	}))
	defer web.Close()
	in := numberedLines(2500, 10) // at least three batches
	w.ok(t, "", "create", addr)
	w.ok(t, in, "append", addr, "--server", web.URL)
	if got := w.ok(t, "", "read", addr); got != in {
		t.Errorf("read %d of %d bytes after %d calls", len(got), len(in), appends.Load())
	}

	appends.Store(0)
	const withBlankLines = "\n{\"body_text\":\"a\"}\n\n{\"body_text\":\"b\"}\n"
	r := w.run(t, withBlankLines, "append", addr, "--server", web.URL, "--format=json", "--match-seq-num=2500")
	holds(t, r.err, "in doubt: lines 2 to 4 of the input")
}
