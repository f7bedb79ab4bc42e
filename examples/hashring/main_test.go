package main

import (
	"context"
	"encoding/json"
	"io"
	"log/slog"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"testing"

	"github.com/nats-io/nats.go/jetstream"
	"google.golang.org/protobuf/proto"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/examples/hashring/ring"
	"github.com/typedfold/fold/examples/internal/exampletest"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/fleet"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/natskv"

	ringv1 "github.com/typedfold/fold/examples/hashring/gen/ring/v1"
	"github.com/typedfold/fold/examples/hashring/gen/ring/v1/ringv1fold"
)

var quiet = slog.New(slog.DiscardHandler)

func startServe(t *testing.T, args ...string) (c *exampletest.Command, addr string) {
	t.Helper()
	args = append([]string{"serve", "--listen", "127.0.0.1:0"}, args...)
	c = exampletest.Start(t, func(ctx context.Context, stdout, stderr io.Writer) error { return run(ctx, args, stdout, stderr) })
	return c, c.Printed(t, regexp.MustCompile(`rings on http://(\S+)\n`))[1]
}

func startOrigin(t *testing.T, args string) *exampletest.Command {
	t.Helper()
	c := exampletest.Start(t, func(ctx context.Context, stdout, stderr io.Writer) error {
		return run(ctx, strings.Fields(args), stdout, stderr)
	})
	c.Printed(t, regexp.MustCompile("is registered by process"))
	return c
}

func membersAt(t *testing.T, addr string) map[string]ring.Member {
	t.Helper()
	code, body := exampletest.Fetch(t, "http://"+addr+"/cdn", "")
	var ms []ring.Member
	if err := json.Unmarshal([]byte(body), &ms); err != nil || code != 200 {
		t.Fatalf("%d %v %s", code, err, body)
	}
	byID := map[string]ring.Member{}
	for _, m := range ms {
		byID[m.ID] = m
	}
	return byID
}

func TestReadme(t *testing.T) {
	commands, err := exampletest.ReadmeCommands("README.md")
	if err != nil {
		t.Fatal(err)
	}
	c, addr := startServe(t)
	nats := c.Printed(t, regexp.MustCompile(`nats://\S+:\d+`))[0]
	testkit.Eventually(t, "four members", func() bool { return len(membersAt(t, addr)) == 4 })
	ran := map[string]int{}
	for _, words := range commands {
		line := strings.NewReplacer("$NATS", nats, "127.0.0.1:8090", addr).Replace(strings.Join(words, " "))
		args, ours := strings.CutPrefix(line, "go run ./examples/hashring")
		switch {
		case words[0] == "curl":
			if code, body := exampletest.Fetch(t, strings.Fields(line)[1], ""); code != 200 || !strings.Contains(body, "10.0.0.") {
				t.Errorf("%s: %d %s", line, code, body)
			}
		case ours && (args == "" || strings.HasPrefix(args, " serve ")):
			// The first is what runs here; the second's flags are those of TestServeOnAServerOfItsOwn.
		case words[0] == "fold": // see TestNodesOfOneHostJoinTheFleet
		case ours && strings.HasPrefix(args, " register "):
			origin := startOrigin(t, strings.TrimSuffix(args, "&"))
			c.Printed(t, regexp.MustCompile("o8 has joined"))
			testkit.Must(t, origin.End(t))
			c.Printed(t, regexp.MustCompile("o8 has left"))
		case ours:
			if err := run(t.Context(), strings.Fields(args), io.Discard, io.Discard); err != nil {
				t.Errorf("%s: %v", line, err)
			}
		default:
			t.Errorf("a command that this test does not know: %q", line)
		}
		ran[words[0]]++
	}
	if ran["curl"] < 2 || ran["go"] < 4 {
		t.Errorf("ran %v of the README's commands", ran)
	}
	testkit.Eventually(t, "o2 left and o5 joined", func() bool {
		ms := membersAt(t, addr)
		_, o2 := ms["o2"]
		return !o2 && ms["o5"] == ring.Member{ID: "o5", Address: "10.0.0.5:80", Weight: 2}
	})

	reweigh := strings.Fields("join cdn o5 10.0.0.5:80 --weight 3 --server " + nats)
	testkit.Must(t, run(t.Context(), reweigh, io.Discard, io.Discard))
	c.Printed(t, regexp.MustCompile("o5 is now at 10.0.0.5:80 with weight 3"))

	if err := c.End(t); err != nil {
		t.Errorf("serve: %v\n%s", err, &c.Stderr)
	}
}

func TestServeOnAServerOfItsOwn(t *testing.T) {
	srv := natstest.New(t)
	data := filepath.Join(t.TempDir(), "fold")
	join := []string{"join", "--server", srv.URL(), "cdn", "o1", "10.0.0.1:80"}
	if err := run(t.Context(), join, io.Discard, io.Discard); err != nil {
		t.Fatal(err)
	}
	for _, away := range []bool{false, true} { // the second one from its disk alone
		if away {
			srv.Stop()
		}
		c, addr := startServe(t, "--server", srv.URL(), "--data", data)
		testkit.Eventually(t, "the member is there", func() bool { return len(membersAt(t, addr)) == 1 })
		if strings.Contains(c.Stdout.String(), "embedded") {
			t.Errorf("explains an embedded server:\n%s", &c.Stdout)
		}
		if err := c.End(t); err != nil {
			t.Errorf("serve: %v\n%s", err, &c.Stderr)
		}
	}
}

// What one command joins is there with one batch, and what one leaves is gone with one.
func TestSeveralAtOnce(t *testing.T) {
	srv := natstest.New(t)
	var out strings.Builder
	for _, args := range []string{"join --server NATS cdn o1 a:80 o2 b:80 o3 c:80 --weight 2", "leave cdn o1 --server NATS o3"} {
		if err := run(t.Context(), strings.Fields(strings.Replace(args, "NATS", srv.URL(), 1)), &out, io.Discard); err != nil {
			t.Fatal(err)
		}
	}
	if got, want := out.String(), "ring cdn: join of 3, at revision 3\nring cdn: leave of 2, at revision 5\n"; got != want {
		t.Errorf("printed %q, want %q", got, want)
	}
	c, addr := startServe(t, "--server", srv.URL(), "--data", t.TempDir())
	testkit.Eventually(t, "o2 alone", func() bool {
		ms := membersAt(t, addr)
		return len(ms) == 1 && ms["o2"].Address == "b:80" && ms["o2"].Weight == 2
	})
	if err := c.End(t); err != nil {
		t.Errorf("serve: %v\n%s", err, &c.Stderr)
	}
}

func TestCommandsReportWhatTheyHaveDone(t *testing.T) {
	url := natstest.New(t).URL()
	origin := startOrigin(t, "register cdn live a:80 --server "+url)

	for _, c := range []struct {
		args, want string
		fails      bool
	}{
		{"join cdn o1 a:80 o2 b:80 --weight 100000", "join of 2", false},
		{"join cdn o2 b:80 --weight 4294967296", "from 0 to 4294967295", true},
		{"join cdn o6 f:80 o7 o8", `want HOST:PORT after the ID "o7"`, true},
		{"join api a1 10.0.0.1 a2 http://b:80/ a3 web3 web4 web4 web web1", "join of 5", false},
		{"join api east west", `"west" has no port, and is taken as the address of "east"`, false},
		{"leave cdn 02 o1", `no origin "02"`, true},
		{"leave cdn o1", "o1 has already left", false},
		{"join cdn o1 a:80", "join of 1", false},
		{"leave cnd o1", `ring "cnd" has no origin`, true},
		{"leave cdn o1 live", "is registered", true},
		{"join cdn o3 c:80 live b:80", "is registered", true},
		{"leave cdn o1", "leave of 1", false},
		{"leave cdn o1", "o1 has already left", false},
		{"register cdn o4", "want RING ID ADDRESS", true},
		{"register cdn o4 d:80 --ttl 1s", "1s", true},
	} {
		var out strings.Builder
		err := run(testkit.Context(t), strings.Fields(c.args+" --server "+url), &out, &out)
		if err != nil {
			out.WriteString(err.Error())
		}
		if failed := err != nil; failed != c.fails || !strings.Contains(out.String(), c.want) {
			t.Errorf("%s: got %q (failed: %v), want %q (failed: %v)", c.args, &out, failed, c.want, c.fails)
		}
	}

	node, addr := startServe(t, "--server", url)
	if got := membersAt(t, addr); len(got) != 2 || got["o2"].Weight != 100000 || got["live"].Address != "a:80" {
		t.Errorf("the ring has %v, want o2 with weight 100000, and live at a:80", got)
	}
	testkit.Must(t, origin.End(t))
	testkit.Must(t, node.End(t))
}

// racedBucket calls afterRead between a read and its return.
type racedBucket struct {
	*natskv.Bucket
	afterRead func()
}

func (b racedBucket) Entry(ctx context.Context, key string) (kv.Entry, error) {
	defer b.afterRead()
	return b.Bucket.Entry(ctx, key)
}

func TestAnOriginThatRegistersDuringACommandIsKept(t *testing.T) {
	srv := natstest.New(t)
	nc := testkit.Value(srv.Connect())
	defer nc.Close()
	ctx := testkit.Context(t)
	bucket := testkit.Value(natskv.Open(ctx, testkit.Value(jetstream.New(nc)), ring.Bucket, natskv.BucketConfig{}))
	testkit.Must(t, join(ctx, bucket, "cdn", []string{"changing", "a:80", "leaving", "a:80"}, 1, io.Discard))

	for _, id := range []string{"new", "changing", "leaving"} {
		var origin *exampletest.Command
		raced := &racedBucket{bucket, sync.OnceFunc(func() {
			origin = startOrigin(t, "register cdn "+id+" b:80 --server "+srv.URL())
		})}
		err := retryConflicts(func() error {
			if id == "leaving" {
				return leave(ctx, raced, "cdn", []string{id}, io.Discard)
			}
			return join(ctx, raced, "cdn", []string{id, "c:80"}, 1, io.Discard)
		})
		if err == nil || !strings.Contains(err.Error(), "is registered") {
			t.Errorf("%s: got %v, want the refusal of a registered origin", id, err)
		}
		testkit.Must(t, origin.End(t))
	}
}

func TestNodesOfOneHostJoinTheFleet(t *testing.T) {
	srv := natstest.New(t)
	for range 2 {
		node, addr := startServe(t, "--server", srv.URL())
		defer node.End(t)
		testkit.Eventually(t, "ready", func() bool {
			code, _ := exampletest.Fetch(t, "http://"+addr+"/readyz", "")
			return code == 200
		})
	}

	nc := testkit.Value(srv.Connect())
	defer nc.Close()
	js := testkit.Value(jetstream.New(nc))
	ctx := testkit.Context(t)
	report, err := testkit.Value(fleet.Open(ctx, js, ring.Bucket)).WaitAll(ctx)
	if err != nil || len(report.Applied) != 2 {
		t.Errorf("the wait returns %+v and %v, want two nodes", report, err)
	}
}

func TestANewBucketGetsTheReplicas(t *testing.T) {
	for _, args := range []string{"serve --listen 127.0.0.1:0", "join cdn o1 a:80", "register cdn o1 a:80"} {
		srv := natstest.New(t)
		nc := testkit.Value(srv.Connect())
		defer nc.Close()
		requests := testkit.Value(nc.SubscribeSync("$JS.API.STREAM.CREATE.KV_ring"))
		testkit.Must(t, nc.Flush())

		c := exampletest.Start(t, func(ctx context.Context, stdout, stderr io.Writer) error {
			return run(ctx, strings.Fields(args+" --replicas 3 --server "+srv.URL()), stdout, stderr)
		})
		request := string(testkit.Value(requests.NextMsg(testkit.Patience)).Data)
		if !strings.Contains(request, `"num_replicas":3`) {
			t.Errorf("%s creates %s, want 3 replicas", args, request)
		}
		_ = c.End(t) // a single server refuses them
	}
}

func TestWrongCommands(t *testing.T) {
	for _, args := range [][]string{
		{"join", "cdn", "o1", "10.0.0.1:80"}, // which server?
		{"join", "--server", "nats://" + exampletest.HangsUp(t), "cdn", "o1"},
		{"join", "--server", "nats://" + exampletest.HangsUp(t), "cdn", "o1", "10.0.0.1:80", "o2"},
		{"leave", "--server", "nats://" + exampletest.HangsUp(t), "cdn"},
		{"leave", "--weight", "1", "cdn", "o1"},
		{"join", "--server", "nats://" + exampletest.HangsUp(t), "cdn", "o1", "10.0.0.1:80"}, // nobody there
		{"no-such-command"},
	} {
		if err := run(t.Context(), args, io.Discard, io.Discard); err == nil {
			t.Errorf("%q: no error", args)
		}
	}
}

// The bucket is an ordinary KV bucket: the nats tool moves requests by writing to it, and reads what the writer wrote.
func TestTheNATSToolOnTheSameBucket(t *testing.T) {
	testkit.Long(t)
	srv := natstest.New(t)
	nats := exampletest.NewNATS(t, srv.URL()) // before the clock runs: it may have to be compiled
	ctx, cancel := context.WithTimeout(t.Context(), 4*testkit.Patience)
	defer cancel()
	nc, err := srv.Connect()
	if err != nil {
		t.Fatal(err)
	}
	defer nc.Close()
	js, err := jetstream.New(nc)
	if err != nil {
		t.Fatal(err)
	}
	bucket, err := natskv.Open(ctx, js, ring.Bucket, natskv.BucketConfig{})
	if err != nil {
		t.Fatal(err)
	}
	rings := ring.NewRings()
	f, err := fold.Open(ctx, nc, t.TempDir(), ringv1fold.Ring, rings.Follow(), fold.Logger(quiet))
	if err != nil {
		t.Fatal(err)
	}
	origins := f.Tables.Origin
	defer func() {
		if err := f.Close(); err != nil {
			t.Error(err)
		}
	}()
	applied := func() {
		t.Helper()
		info, err := bucket.Info(ctx)
		if err != nil {
			t.Fatal(err)
		}
		if err := f.WaitApplied(ctx, runtime.Seq(info.Last)); err != nil {
			t.Fatal(err)
		}
	}
	const n = 2000
	owners := func() (out [n]string) {
		for i := range out {
			if m, ok := rings.Get("cdn").Pick(string(rune('a'+i%26)) + "/" + strings.Repeat("x", i)); ok {
				out[i] = m.ID
			}
		}
		return out
	}
	// moved is how many requests went from any origin to any other.
	moved := func(before, after [n]string, from, to string) (count int) {
		t.Helper()
		for i := range before {
			if before[i] == after[i] {
				continue
			}
			count++
			if before[i] != from && after[i] != to {
				t.Fatalf("a request moved from %q to %q", before[i], after[i])
			}
		}
		return count
	}

	watch := nats.Lines("kv", "watch", ring.Bucket)
	w := ringv1fold.NewOriginWriter(bucket)
	for _, id := range []string{"o1", "o2", "o3"} {
		o := &ringv1.Origin{Ring: "cdn", OriginId: id, Address: id + ":80", Weight: 1}
		if _, err := w.Create(ctx, o); err != nil {
			t.Fatal(err)
		}
		want, err := proto.Marshal(o)
		if err != nil {
			t.Fatal(err)
		}
		if got := nats.Run(nil, "kv", "get", ring.Bucket, "origin.cdn."+id, "--raw"); string(got) != string(want) {
			t.Errorf("kv get: %q, want %q", got, want)
		}
		nats.Await(watch, "PUT ring > origin.cdn."+id)
	}
	applied()
	three := owners()

	o4, err := proto.Marshal(&ringv1.Origin{Ring: "cdn", OriginId: "o4", Address: "o4:80", Weight: 1})
	if err != nil {
		t.Fatal(err)
	}
	nats.Run(o4, "kv", "put", ring.Bucket, "origin.cdn.o4")
	applied()
	four := owners()
	if m := moved(three, four, "", "o4"); m < n/8 || m > n/2 {
		t.Errorf("%d of %d requests moved to the fourth origin", m, n)
	}
	if got := len(strings.Fields(string(nats.Run(nil, "kv", "ls", ring.Bucket)))); got != 4 {
		t.Errorf("kv ls: %d keys", got)
	}

	nats.Run([]byte("\x0a\xffgarbage"), "kv", "put", ring.Bucket, "origin.cdn.o2")
	nats.Run([]byte("x"), "kv", "put", ring.Bucket, "note.for.later")
	applied()
	if moved(four, owners(), "", "") != 0 {
		t.Error("a value that is no origin moved requests")
	}
	s := f.Status()
	if s.RejectedKeys != 1 || s.Unmatched["note"] != 1 || s.State != runtime.StateLive {
		t.Errorf("status %+v", s)
	}
	for rej, err := range origins.Rejected(ctx) {
		if err != nil || rej.Key != "origin.cdn.o2" || rej.Code != runtime.ValueDecode {
			t.Errorf("rejection %v, %v", rej, err)
		}
	}

	nats.Run(nil, "kv", "del", ring.Bucket, "origin.cdn.o4", "-f")
	applied()
	if owners() != three {
		t.Error("after kv del the requests are not where they were")
	}
	nats.Await(watch, "DELETE ring > origin.cdn.o4")
}

func TestReadinessFollowsNATS(t *testing.T) {
	srv := natstest.New(t)
	_, addr := startServe(t, "--server", srv.URL())
	answers := func(want int) func() bool {
		return func() bool {
			code, _ := exampletest.Fetch(t, "http://"+addr+"/readyz", "")
			return code == want
		}
	}
	testkit.Eventually(t, "ready", answers(200))
	srv.Stop()
	testkit.Eventually(t, "not ready without NATS", answers(503))
	if code, body := exampletest.Fetch(t, "http://"+addr+"/readyz?stale=ok", ""); code != 200 {
		t.Errorf("without NATS, the load balancer's probe gets %d %s, want 200", code, body)
	}
	if err := srv.Restart(); err != nil {
		t.Fatal(err)
	}
	testkit.Eventually(t, "ready again", answers(200))
}

func TestServeRefusesAnEmptyServer(t *testing.T) {
	args := []string{"serve", "--listen", "127.0.0.1:0", "--server", ""}
	err := run(testkit.Context(t), args, io.Discard, io.Discard)
	if err == nil || !strings.Contains(err.Error(), "--server is empty") {
		t.Errorf("got %v, want the refusal of an empty --server", err)
	}
}

func TestANodeLogsWhoJoinsAndLeaves(t *testing.T) {
	url := natstest.New(t).URL()
	node, _ := startServe(t, "--server", url)

	for _, c := range []struct{ args, want string }{
		{"join cdn o1 a:80", `"origin joined" ring=cdn origin=o1 address=a:80 weight=1`},
		{"join cdn o1 a:80 --weight 2", `"origin updated" ring=cdn origin=o1 address=a:80 weight=2`},
		{"leave cdn o1", `"origin left" ring=cdn origin=o1`},
		{"join cdn o1 b:80", `"origin joined" ring=cdn origin=o1 address=b:80 weight=1`},
	} {
		testkit.Must(t, run(testkit.Context(t), strings.Fields(c.args+" --server "+url), io.Discard, io.Discard))

		isLogged := func() bool { return strings.Contains(node.Stderr.String(), c.want) }
		if testkit.Poll(testkit.Context(t), isLogged) != nil {
			t.Fatalf("after %s, the log lacks %s:\n%s", c.args, c.want, &node.Stderr)
		}
	}
	testkit.Must(t, node.End(t))
}
