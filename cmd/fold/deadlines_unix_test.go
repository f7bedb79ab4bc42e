//go:build unix

package main

import (
	"errors"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/internal/kv/bulk"
	"github.com/typedfold/fold/internal/testkit"
	matchedv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/matched/v1"
	matched "github.com/typedfold/fold/internal/testkit/foldtest/gen/matched/v1/matchedv1fold"
	"github.com/typedfold/fold/internal/testkit/nodetest"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/natskv"
)

func noted(note string) *matchedv1.Client {
	return &matchedv1.Client{Host: "own.example", Token: "x", Note: note}
}

func (w *gateWorld) mutate(note string) {
	change := func(*matchedv1.Client, bool) (*matchedv1.Client, error) { return noted(note), nil }
	testkit.Value(w.db.Tables.Client.Mutate(w.ctx, clientKey(noted("")), change))
}

func (w *gateWorld) wantExpires(want time.Time) {
	w.t.Helper()
	if row, found := w.served(noted("")); !found || !row.Expires.Equal(want) {
		w.t.Errorf("the row exists: %v, and expires at %v; want it with %v", found, row.Expires, want)
	}
}

func TestUpdateOfARowWithADeadline(t *testing.T) {
	w := newGateWorld(t, natskv.BucketConfig{})
	for name, with := range map[string]func(...fold.WriterOption) matched.ClientWriter{
		"a node":  func(o ...fold.WriterOption) matched.ClientWriter { return w.db.With(o...).Client.ClientWriter },
		"no node": func(o ...fold.WriterOption) matched.ClientWriter { return matched.NewClientWriter(w.bucket, o...) },
	} {
		first := w.put(noted("old"), fold.WithTTL(time.Hour))
		before, _ := w.served(noted(""))
		at := testkit.Value(with().Update(w.ctx, noted("old"), first))
		w.wantExpires(before.Expires)

		if _, err := with().Update(w.ctx, noted("new"), at); !errors.Is(err, fold.ErrHasDeadline) {
			t.Errorf("with %s, a change returns %v, want ErrHasDeadline", name, err)
		}
		if _, err := with().Update(w.ctx, noted("new"), first); !errors.Is(err, fold.ErrConflict) {
			t.Errorf("with %s, a change at an old revision returns %v, want ErrConflict", name, err)
		}
		at = testkit.Value(with(fold.KeepTTL()).Update(w.ctx, noted("new"), at))
		w.wantExpires(before.Expires)
		testkit.Value(with(fold.WithTTL(0)).Update(w.ctx, noted("confirmed"), at))
		w.wantExpires(time.Time{})
	}
}

func TestNeverStaysNever(t *testing.T) {
	w := newGateWorld(t, natskv.BucketConfig{MaxAge: time.Hour})
	w.put(noted("old"))
	never := w.last(noted(""))
	testkit.Value(w.bucket.Put(w.ctx, never.Key, never.Value, kv.PutOptions{TTL: bulk.TTLNever}))
	paths := []string{"Mutate", "Update", "Plan with KeepTTL", "Apply", "fold edit", "fold put", "fold apply"}
	for _, name := range paths {
		row, _ := w.served(noted(""))
		wanted := noted("by " + strings.TrimPrefix(name, "fold "))
		if name == "Update" {
			testkit.Value(w.db.Tables.Client.Update(w.ctx, wanted, row.Rev))
		} else {
			testkit.Must(t, writePaths()[name].prepare(w, nil, wanted, 0)())
		}
		if last := w.last(noted("")); last.TTL >= 0 || last.Version.Seq() == row.Rev.Seq() {
			t.Fatalf("after %s, revision %v has the TTL %v; want a new one with never", name, last.Version, last.TTL)
		}
	}

	testkit.Must(t, w.fold("put", "Client", clientText(noted("mortal")), "--ttl", "0"))
	if ttl := w.last(noted("")).TTL; ttl != 0 {
		t.Errorf("after --ttl 0, the TTL is %v, want none", ttl)
	}
}

func TestAPlanRenewsARowWhoseDeadlineWasKept(t *testing.T) {
	w := newGateWorld(t, natskv.BucketConfig{})
	w.put(noted("old"), fold.WithTTL(time.Hour))
	w.mutate("new")
	p := testkit.Value(w.db.With(fold.WithTTL(2*time.Hour)).Client.Plan(w.ctx, []*matchedv1.Client{noted("new")}))
	if p.Renewed != 1 || p.Changed != 0 {
		t.Errorf("the plan renews %d rows and changes %d, want 1 and 0", p.Renewed, p.Changed)
	}
}

func TestGetPrintsTheDeadlineAndPutRenews(t *testing.T) {
	w := newGateWorld(t, natskv.BucketConfig{})
	w.put(noted("old"), fold.WithTTL(time.Hour))
	before, _ := w.served(noted(""))
	deadline := before.Expires.UTC().Format(time.RFC3339Nano)
	holdsAll(t, testkit.Value(w.command("", "get", "Client", "-o", "table")), "$EXPIRES", deadline)

	line := testkit.Value(w.command("", "get", "Client", "-o", "jsonl"))
	holdsAll(t, line, `"$ttl":"1h0m0s"`, `"$expires":"`+deadline+`"`)
	testkit.Must(t, w.fold("put", "Client", line))
	if after, _ := w.served(noted("")); !after.Expires.After(before.Expires) {
		t.Errorf("the row expires at %v, want later than %v", after.Expires, before.Expires)
	}
}

func TestAnUndoFileRestoresTheDeadline(t *testing.T) {
	w := newGateWorld(t, natskv.BucketConfig{})
	w.put(noted("old"), fold.WithTTL(time.Hour))
	before, _ := w.served(noted(""))
	rows, undo := w.file("rows.yaml", "Client: ["+clientText(noted("new"))+"]"), w.path("undo.yaml")
	testkit.Must(t, w.fold("apply", "--yes", "-f", rows, "--undo", undo))
	w.wantExpires(time.Time{})

	testkit.Must(t, w.fold("apply", "--yes", "-f", undo))
	w.wantExpires(before.Expires)
	testkit.Must(t, w.fold("apply", "--dry-run", "-f", undo))
}

func TestAnUndoFileBringsBackNoExpiredRow(t *testing.T) {
	w := newGateWorld(t, natskv.BucketConfig{})
	undo := w.file("undo.yaml", "$undo: gated 00\nClient:\n"+
		"- {host: own.example, $ttl: 1h, $expires: '2020-01-01T00:00:00Z'}\n")
	holdsAll(t, testkit.Value(w.command("", "apply", "--yes", "-f", undo)), "leaves out 1 row whose value has expired")
	if _, found := w.served(noted("")); found {
		t.Error("the undo has brought the row back")
	}

	w.put(noted("later"))
	holdsAll(t, fmt.Sprint(w.fold("apply", "--yes", "-f", undo)), "not fully undone")
}

func TestAnExpiredRowIsGoneAfterSync(t *testing.T) {
	t.Parallel()
	for name, config := range map[string]natskv.BucketConfig{
		"plain": {}, "a history": {History: 5}, "markers": {MarkerTTL: time.Hour},
	} {
		t.Run(name, func(t *testing.T) {
			w := newGateWorld(t, config)
			w.put(noted("permanent"))
			w.put(noted("retiring"), fold.WithTTL(time.Second))
			testkit.Eventually(t, "the value expires", func() bool { return w.last(noted("")).TTL != time.Second })
			if row, found := w.served(noted("")); found {
				t.Errorf("the node has the row %v, want none", row.Value)
			}

			var ops []string
			for change, err := range w.db.Tables.Client.Log(w.ctx, matched.ClientAll(), time.Time{}) {
				testkit.Must(t, err)
				ops = append(ops, change.Op.String())
			}
			if got, want := strings.Join(ops, " "), fmt.Sprint(kv.OpPut, kv.OpPut, kv.OpAgedOut); got != want {
				t.Errorf("the journal has %q, want %q", got, want)
			}
		})
	}
}

// In a bucket with a history, the server raises a TTL to that of its markers.
func TestARowEndsAlthoughTheServerKeepsItsValue(t *testing.T) {
	w := newGateWorld(t, natskv.BucketConfig{History: 5, MarkerTTL: time.Hour})
	w.put(noted("old"))
	old := w.last(noted(""))
	rest := kv.PutOptions{TTL: time.Second, Expires: old.UnixNano + int64(time.Second)}
	testkit.Value(w.bucket.Put(w.ctx, old.Key, old.Value, rest))
	w.awaitExpiry(noted(""))

	if row, found := w.served(noted("")); found {
		t.Errorf("the node has the row %v, want none", row.Value)
	}
	testkit.Value(w.db.Tables.Client.Create(w.ctx, noted("new")))
}

func TestAHistoryStaysUnlessItWouldOutliveTheRow(t *testing.T) {
	w := newGateWorld(t, natskv.BucketConfig{History: 5})
	for i, step := range []struct {
		ttl  time.Duration
		want int
	}{{time.Hour, 1}, {time.Hour, 2}, {0, 3}, {time.Hour, 1}, {time.Minute, 1}} {
		w.put(noted(fmt.Sprint(i)), fold.WithTTL(step.ttl))
		plain := testkit.Value(w.js.KeyValue(w.ctx, "gated"))
		history := testkit.Value(plain.History(w.ctx, clientKey(noted("")).String()))
		if len(history) != step.want {
			t.Errorf("after write %d, the key has %d values, want %d", i, len(history), step.want)
		}
	}
}

func TestAServersCrashRevivesNoExpiredRow(t *testing.T) {
	w := newGateWorld(t, natskv.BucketConfig{})
	lease := &matchedv1.Client{Host: "lease.example"}
	w.put(&matchedv1.Client{Host: "first.example"})
	w.put(lease, fold.WithTTL(time.Second))
	w.put(noted("permanent"))
	w.put(noted("retiring"), fold.WithTTL(2*time.Second))
	w.mutate("renamed")
	testkit.Eventually(t, "the node deletes the key", func() bool { return w.isBuried(noted("")) })
	if last := w.last(lease); !last.Version.IsUnknown() {
		t.Errorf("a key that has replaced nothing has the message %v, want none", last.Op)
	}

	testkit.Must(t, w.srv.Crash())
	nc := testkit.Value(w.srv.Connect(nats.NoReconnect()))
	defer nc.Close()
	w.bucket = testkit.Value(natskv.Bind(w.ctx, testkit.Value(jetstream.New(nc)), "gated", natskv.BucketConfig{}))
	if !w.isBuried(noted("")) {
		t.Errorf("after the crash, the key's last message is a %v, want the node's marker", w.last(noted("")).Op)
	}
}

func TestAWrongTTLCanBeUndoneAfterTheRowHasExpired(t *testing.T) {
	for _, way := range []string{"revert", "undo file"} {
		t.Run(way, func(t *testing.T) {
			w := newGateWorld(t, natskv.BucketConfig{})
			good := fmt.Sprint(w.put(noted("permanent")).Seq())
			rows := w.file("rows.yaml", "Client: [{host: own.example, token: x, note: retiring, $ttl: 1s}]")
			testkit.Must(t, w.fold("apply", "--yes", "-f", rows, "--undo", w.path("undo.yaml"), "--author", "job"))
			isBuried := func() bool { return w.isBuried(noted("")) }
			testkit.Eventually(t, "the node deletes the key", isBuried)
			testkit.Released(t, "the author of a burial", w.last(noted("")).Author, "fold: expiry")
			testkit.Must(t, w.db.Sync(w.ctx))

			if way == "revert" {
				testkit.Must(t, w.fold("revert", w.path("store"), "Client", "--to", good, "--by", "job", "--yes"))
			} else {
				testkit.Must(t, w.fold("apply", "--yes", "-f", w.path("undo.yaml")))
			}
			row, found := w.served(noted(""))
			if !found || row.Value.GetNote() != "permanent" || !row.Expires.IsZero() {
				t.Errorf("got the row %v, which expires at %v; want the permanent one", row.Value, row.Expires)
			}
		})
	}
}

func TestAWrongTTLCanBeUndoneByAStoreThatMissedTheExpiry(t *testing.T) {
	for _, isWrittenLater := range []bool{false, true} {
		t.Run(fmt.Sprint("written later: ", isWrittenLater), func(t *testing.T) {
			w := newGateWorld(t, natskv.BucketConfig{})
			other := testkit.Value(fold.Open(w.ctx, nodetest.Connect(t, w.srv), w.path("other"), matched.Gated,
				nodetest.Log(t), nodetest.NoBallast))
			defer func() { testkit.Must(t, other.Close()) }()
			good := fmt.Sprint(w.put(noted("permanent")).Seq())
			testkit.Must(t, other.Sync(w.ctx))

			if isWrittenLater {
				w.put(noted("spoilt"))
				testkit.Must(t, w.db.Close())
				testkit.Value(other.With(fold.WithTTL(time.Second)).Client.Put(w.ctx, noted("retiring")))
			} else {
				w.put(noted("retiring"), fold.WithTTL(2*time.Second))
				testkit.Must(t, w.db.Close())
			}
			isBuried := func() bool { return w.isBuried(noted("")) }
			testkit.Eventually(t, "the other node deletes the key", isBuried)

			err := w.fold("revert", w.path("store"), "Client", "--to", good, "--yes")
			if isSpared := isBuried(); isSpared != isWrittenLater || (err != nil) != isWrittenLater {
				t.Errorf("the revert returns %v, and spares the key: %t; want %t", err, isSpared, isWrittenLater)
			}
		})
	}
}

func TestARowThatExpiredWhileANodeWasAwayGoesUnderAFence(t *testing.T) {
	testkit.Long(t)
	w := newGateWorld(t, natskv.BucketConfig{})
	testkit.Value(w.db.Fence(w.ctx, ""))
	w.put(&matchedv1.Client{Host: "first.example"})
	w.put(noted("permanent"))
	testkit.Must(t, w.db.Close())

	testkit.Value(matched.NewClientWriter(w.bucket, fold.WithTTL(time.Second)).Put(w.ctx, noted("retiring")))
	w.awaitExpiry(noted(""))
	w.start()
	testkit.Eventually(t, "the row is gone", func() bool {
		_, found := w.served(noted(""))
		return !found
	})
}

func TestCommandsListNoTableWhileANodeAnswers(t *testing.T) {
	w := newGateWorld(t, natskv.BucketConfig{})
	w.put(noted("old"))
	listings := testkit.Value(w.js.Conn().SubscribeSync("$JS.API.CONSUMER.CREATE.KV_gated.>"))
	write := func(name, token string) error {
		row := &matchedv1.Client{Host: strings.ReplaceAll(name, " ", "-") + token + ".example", Token: token}
		return writePaths()[name].prepare(w, nil, row, 0)()
	}
	check := func(when string, wantsListings bool) {
		for _, name := range []string{"fold put", "fold apply"} {
			testkit.Must(t, write(name, fmt.Sprint("t", len(name), "-", len(when))))
			holdsAll(t, fmt.Sprint(write(name, "x")), "unique index by_token")
		}
		testkit.Must(t, w.js.Conn().Flush())
		if n, _, _ := listings.Pending(); (n > 0) != wantsListings {
			t.Errorf("%s, the commands have made %d listings", when, n)
		}
	}
	check("beside a node", false)
	testkit.Must(t, w.db.Close())
	check("without a node", true)
}

func TestEachRuleHasAFlagOfItsOwn(t *testing.T) {
	w := newGateWorld(t, natskv.BucketConfig{})
	w.put(noted("old"))
	rows := w.file("rows.yaml", "Client: [{host: twice.example, token: x}]")
	testkit.Must(t, w.fold("apply", "--yes", "-f", rows, "--allow-duplicates"))

	w.lose(nil)
	holdsAll(t, fmt.Sprint(w.fold("apply", "--yes", "-f", rows, "--allow-duplicates")),
		"--ignore-lost-bucket", fmt.Sprint("process ", os.Getpid()))
	testkit.Must(t, w.fold("apply", "--yes", "-f", rows, "--allow-duplicates", "--ignore-lost-bucket"))
	testkit.Must(t, w.fold("put", "Client", "{host: free.example, token: free}"))
}

func TestPutRenewsTheWholeTTLAfterAnEdit(t *testing.T) {
	w := newGateWorld(t, natskv.BucketConfig{})
	w.put(noted("old"))
	old := w.last(noted(""))
	half := kv.PutOptions{TTL: time.Hour, Expires: old.UnixNano + int64(30*time.Minute)}
	testkit.Value(w.bucket.Put(w.ctx, old.Key, old.Value, half))
	testkit.Must(t, writePaths()["fold edit"].prepare(w, nil, noted("edited"), 0)())
	w.wantExpires(time.Unix(0, half.Expires))

	holdsAll(t, testkit.Value(w.command("", "put", "Client", clientText(noted("new")))), "expires in 1h0m0s")
	holdsAll(t, fmt.Sprint(w.fold("put", "Client", "{host: a, $expires: '2030-01-01T00:00:00Z'}")), "with $ttl")
}
