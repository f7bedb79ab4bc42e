package main

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/sys/backoff"
	"github.com/typedfold/fold/internal/testkit"
	foldtestv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1"
	ft "github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1/foldtestv1fold"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/foldhttp"
	"github.com/typedfold/fold/runtime/natskv"
)

var withJournal = runtime.Options{Journal: runtime.JournalOptions{MaxAge: time.Hour, MaxBytes: 8 << 20}}

// journaling starts a fold with a journal and a socket.
func (w *world) journaling(t *testing.T, kind, dir string) (*runtime.Fold, ft.RouteTable, string) {
	t.Helper()
	s, err := kinds[kind](dir)
	testkit.Must(t, err)
	o := withJournal
	o.Bucket = "test" // also for a mirror
	o.Logger = slog.New(slog.DiscardHandler)
	b := runtime.NewBuilder(w.bucket, s, o)
	routes, err := ft.RegisterRoute(b)
	testkit.Must(t, err)
	f, err := b.Start(testkit.Context(t))
	testkit.Must(t, err)
	t.Cleanup(func() { testkit.Must(t, f.Close()) })
	foldhttp.Handler(f)
	testkit.Must(t, f.WaitHydrated(testkit.Context(t)))
	return f, routes, s.Info().Path
}

func (w *world) route(t *testing.T, domain, node string) runtime.Revision {
	rev, err := ft.NewRouteWriter(w.bucket).Put(testkit.Context(t), &foldtestv1.Route{Tenant: "t", Domain: domain, NodeId: node})
	testkit.Must(t, err)
	return rev
}

func (w *world) awaitAll(t *testing.T, f *runtime.Fold) {
	info, err := w.bucket.Info(testkit.Context(t))
	testkit.Must(t, err)
	testkit.Must(t, f.WaitApplied(testkit.Context(t), runtime.Seq(info.Last)))
}

func TestLogAndRevertOnLiveAndStopped(t *testing.T) {
	t.Parallel()
	for kind := range kinds {
		w, export, schema := abc(t), filepath.Join(t.TempDir(), "export"), schemaFile(t, &foldtestv1.Route{})
		f, _, path := w.journaling(t, kind, t.TempDir())
		w.route(t, "a", "bad\x1b[2J")
		w.remove(t, "route.t.b")
		w.route(t, "d", "new")
		w.raw(t, "route.t.c", "\xff")
		w.awaitAll(t, f)

		live := w.expect(t, 0, "log", path, "route.", "--since=3", "--schema", schema)
		if got := regexp.MustCompile(`(?m)^\S+Z\t|"tenant":"t",`).ReplaceAllString(live, ""); got != strings.ReplaceAll(`4|put|route.t.a|{"domain":"a","node_id":"n"}|{"domain":"a","node_id":"bad\u001b[2J"}
5|delete|route.t.b|{"domain":"b","node_id":"n"}|-
6|put|route.t.d|-|{"domain":"d","node_id":"new"}
7|rejected|route.t.c|{"domain":"c","node_id":"n"}|{"domain":"c","node_id":"n"}
`, "|", "\t") {
			t.Errorf("log:\n%s", live)
		}
		holdsAll(t, w.expect(t, 0, "log", path, "route.t.b", "--json", "--since=1h"), `"op":"delete","old":{"key":"route.t.b","revision":"2"`, "the journal begins at")
		holdsAll(t, w.expect(t, 0, "revert", path, "--to=3", "--dry-run"), "route.t.d\n  now:  \"", "\\x1b[2J", "then: -\n", "Would write 4 rows")
		holdsAll(t, w.expect(t, 2, "revert", path, "--to=3"), "--yes")
		holdsAll(t, w.expect(t, 1, "revert", path, "--to=10m", "-y"), "not covered by the journal", "--to 3 for the earliest")
		holdsAll(t, w.expect(t, 1, "revert", path, "rout.", "--to=3", "-y"), "check the prefix")
		for _, bad := range [][]string{{}, {"--to="}, {"--to=-5m"}, {"--to=yesterday"}, {"--to=3", "--until=0"}, {"--to=3", "--until=2"}, {"--to=3", ""}, {"--to=3", "--fencing-token=x"}} {
			w.expect(t, 2, append([]string{"revert", path, "-y"}, bad...)...)
		}
		public := httptest.NewRecorder()
		foldhttp.New(foldhttp.Options{NoSocket: true}, f).ServeHTTP(public, httptest.NewRequest("POST", "/copy", nil))
		if public.Code < 400 {
			t.Errorf("the public handler answers %d", public.Code)
		}
		w.expect(t, 0, "export", path, "--to", export)
		w.expect(t, 0, "verify", export)
		holdsAll(t, w.expect(t, 1, "log", export), "has no journal")

		testkit.Must(t, f.Close())
		const folder = "../../internal/testkit/foldtest/proto/foldtest/v1" // the source of schema
		if stopped := w.expect(t, 0, "log", path, "route.", "--since=3", "--schema", folder); stopped != live {
			t.Errorf("live:\n%s\nstopped:\n%s", live, stopped)
		}
		w.route(t, "a", "later")
		holdsAll(t, w.expect(t, 1, "revert", path, "--to=1ms", "-y"), "at revision 7 of 8", "up to date")
		holdsAll(t, w.expect(t, 1, "revert", path, "--to=3", "-y"), "revert incomplete", "Wrote 3 rows", "wrote it later: route.t.a\n", "behind:", "--to 8 --until 11")
		if a, d := w.entry(t, "route.t.a"), w.entry(t, "route.t.d"); !bytes.Contains(a.Value, []byte("later")) || !d.IsTombstone() {
			t.Errorf("route a is %q, and d is a %v", a.Value, d.Op)
		}
	}
}

func TestExportHasNoJournal(t *testing.T) {
	for kind := range kinds {
		w, dir, export := abc(t), t.TempDir(), filepath.Join(t.TempDir(), "export")
		f, _, path := w.journaling(t, kind, dir)
		testkit.Must(t, f.WaitApplied(testkit.Context(t), w.route(t, "a", "2")))
		w.expect(t, 0, "export", path, "--to", export)
		for root, want := range map[string]bool{dir: true, export: false} {
			found := false
			testkit.Must(t, filepath.WalkDir(root, func(path string, e fs.DirEntry, err error) error {
				data, _ := os.ReadFile(path)
				found = found || bytes.Contains(data, []byte(`"opened":`))
				return nil
			}))
			if found != want {
				t.Errorf("%s: a journal's header is in %s: %v", kind, root, found)
			}
		}
	}
}

// onRead calls a function when the command waits for its confirmation, and confirms.
type onRead func()

func (f onRead) Read(b []byte) (int, error) {
	f()
	return copy(b, "y\n"), io.EOF
}

func TestServersRevert500Routes(t *testing.T) {
	natstest.EachVersion(t, func(t *testing.T, v natstest.Version) {
		const routes = 500
		url := natstest.NewProcess(t, v, "jetstream {}").URL()
		nc, err := nats.Connect(url)
		testkit.Must(t, err)
		t.Cleanup(nc.Close)
		w := &world{}
		w.js, err = jetstream.New(nc)
		testkit.Must(t, err)
		w.create(t, natskv.BucketConfig{})
		domain := func(i int) string { return fmt.Sprint("d", i) }
		for i := range routes {
			w.route(t, domain(i), "good")
		}
		f, table, path := w.journaling(t, storePebble, t.TempDir())
		before := time.Now()
		for i := range routes { // every fifth is deleted
			w.route(t, fmt.Sprint("new", i/50), "bad")
			if i%5 == 0 {
				w.remove(t, "route.t."+domain(i))
			} else {
				w.route(t, domain(i), "bad")
			}
			w.awaitAll(t, f)
		}

		ctx, stop := context.WithCancel(testkit.Context(t))
		var wg sync.WaitGroup
		defer wg.Wait()
		defer stop()
		wg.Go(func() { // a route that exists never goes missing
			for i := 1; ctx.Err() == nil; i = (i + 5) % routes {
				if _, ok, err := table.Get(context.Background(), ft.RouteKey{Tenant: "t", Domain: domain(i)}); !ok {
					t.Errorf("route %d is missing: %v", i, err)
					return
				}
				_ = backoff.Sleep(ctx, 50*time.Microsecond) // Real time: it only paces the reads.
			}
		})
		var writer sync.WaitGroup
		meanwhile := func() {
			w.route(t, domain(routes-1), "later")
			writer.Go(func() {
				for i := 0; i < routes; i += 7 {
					w.route(t, domain(i), "later")
				}
			})
		}
		var out, errs bytes.Buffer
		p := &program{env: func(string) string { return "" }, Stdout: &out, Stderr: &errs, progressAfter: time.Hour, keyboard: onRead(meanwhile)}
		code := p.run(testkit.Context(t), []string{"revert", path, "route.", "--to", before.Format(time.RFC3339Nano), "--json", "--server", url})
		writer.Wait()
		var r revertResult
		if err := json.Unmarshal(out.Bytes(), &r); err != nil || code != 1 || r.Incomplete == "" || len(r.Restored)+len(r.Later) != routes || len(r.Deleted) != 10 {
			t.Fatalf("code %d, %v\n%s%s", code, err, &out, &errs)
		}
		holdsAll(t, errs.String(), "and 500 more", "This writes 510 rows", "Continue?")
		w.awaitAll(t, f)
		for i := range routes {
			k, want := ft.RouteKey{Tenant: "t", Domain: domain(i)}, "good"
			if i%7 == 0 || i == routes-1 {
				want = "later"
			} else if slices.Contains(r.Later, k.String()) {
				t.Errorf("%s is named as written later", k)
			}
			if row, _, err := table.Get(testkit.Context(t), k); row.GetNodeId() != want {
				t.Errorf("%s is %v (%v), want %s", k, row, err, want)
			}
		}
		if n, err := table.Count(testkit.Context(t), ft.RouteAll()); n != routes || !slices.Contains(r.Later, "route.t."+domain(routes-1)) {
			t.Errorf("%d rows (%v); written later: %v", n, err, r.Later)
		}
	})
}

func TestRevertNamesUnsureRows(t *testing.T) {
	w, dir := abc(t), t.TempDir()
	f, _, path := w.journaling(t, storeLog, dir)
	testkit.Must(t, f.Close())
	before := time.Now().Format(time.RFC3339Nano)
	w.route(t, "a", "skipped")
	w.route(t, "a", "bad")
	f, _, _ = w.journaling(t, storeLog, dir)
	w.awaitAll(t, f)
	holdsAll(t, w.expect(t, 1, "revert", path, "--to=4", "-y"), "--to 3 for the state before")
	holdsAll(t, w.expect(t, 0, "revert", path, "--to", before, "--dry-run", "--json"), `"unsure"`)
	holdsAll(t, w.expect(t, 0, "revert", path, "--to", before, "-y"), "Wrote 1 row to", "as it was", "1 was", "unsure:")
}

func TestRevertOfAFencedBucket(t *testing.T) {
	t.Parallel()
	w := abc(t)
	f, _, path := w.journaling(t, storeLog, t.TempDir())
	w.route(t, "a", "bad")
	w.route(t, "d", "bad")
	w.expect(t, 0, "fence", "test", "owner")
	w.awaitAll(t, f)
	holdsAll(t, w.expect(t, 2, "revert", path, "--to=3", "-y"), "--fencing-token")
	var out bytes.Buffer
	p := &program{env: func(string) string { return "" }, Stdout: &out, Stderr: &out, progressAfter: time.Hour,
		keyboard: onRead(func() { w.expect(t, 0, "fence", "test", "next") })}
	if code := p.run(testkit.Context(t), []string{"revert", path, "--to=3", "--fencing-token=owner", "--server", w.srv.URL()}); code == 0 {
		t.Errorf("a replaced token wrote:\n%s", &out)
	}
	holdsAll(t, w.expect(t, 0, "revert", path, "--to=3", "-y", "--fencing-token=next"), "Wrote 2 rows")
}

const journalChild = "FOLD_TEST_JOURNAL"

// TestJournalingNode is the process that TestJournalSurvivesKill kills.
func TestJournalingNode(t *testing.T) {
	args := strings.Split(os.Getenv(journalChild), "\n")
	if len(args) != 3 {
		return
	}
	conn, b, err := (&serverFlags{server: args[0], noContext: true}).bind(testkit.Context(t), func(string) string { return "" }, "test")
	testkit.Must(t, err)
	defer func() { _ = conn.Shutdown(context.Background()) }()
	(&world{bucket: b}).journaling(t, args[1], args[2])
	fmt.Println("ready")
	<-testkit.Context(t).Done()
}

func TestJournalSurvivesKill(t *testing.T) {
	testkit.Long(t)
	for kind := range kinds {
		w, dir := newWorld(t, natskv.BucketConfig{History: 64}, natstest.Options{}), t.TempDir()
		w.put(t, "a", "b", "c")
		f, _, path := w.journaling(t, kind, dir)
		testkit.Must(t, f.Close())
		writes := 0
		for round := range 4 {
			child := exec.CommandContext(testkit.Context(t), os.Args[0], "-test.run=^TestJournalingNode$")
			child.Env = append(os.Environ(), journalChild+"="+w.srv.URL()+"\n"+kind+"\n"+dir)
			out, err := child.StdoutPipe()
			testkit.Must(t, err)
			testkit.Must(t, child.Start())
			if line, _ := bufio.NewReader(out).ReadString('\n'); line != "ready\n" {
				t.Fatalf("the node printed %q", line)
			}
			for range 10 + 7*round {
				writes++
				w.route(t, string(rune('a'+writes%3)), fmt.Sprint(writes))
			}
			testkit.Must(t, child.Process.Kill())
			_ = child.Wait() // killed
			w.expect(t, 0, "log", path)
		}
		f, table, _ := w.journaling(t, kind, dir)
		seen := 0
		for c, err := range table.Log(testkit.Context(t), ft.RouteAll(), time.Time{}) {
			if seen++; err != nil || c.New.GetNodeId() != fmt.Sprint(seen) || seen > 3 && c.Old.GetNodeId() != fmt.Sprint(seen-3) {
				t.Fatalf("%s: change %d is %+v (%v)", kind, seen, c, err)
			}
		}
		if seen != writes {
			t.Errorf("%s: %d changes of %d", kind, seen, writes)
		}
		holdsAll(t, w.expect(t, 0, "revert", path, "--to=3", "-y"), "Wrote 3 rows")
		testkit.Must(t, f.Close())
	}
}
