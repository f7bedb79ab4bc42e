//go:build unix

package main

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/internal/cli"
	"github.com/typedfold/fold/internal/testkit"
	matchedv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/matched/v1"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/natskv"
)

// These tests run every path of a write against every state of a row. A new path goes into writePaths, and a new rule
// becomes a test that ranges over those.

// rivalState puts the row rival into a state.
type rivalState struct {
	config natskv.BucketConfig
	// isServed is true if the node then goes on serving the row. isLost is true if the bucket is lost.
	isServed, isLost bool
	cause            func(w *gateWorld, rival *matchedv1.Client)
}

func rivalStates() map[string]rivalState {
	return map[string]rivalState{
		"in the bucket": {isServed: true, cause: func(w *gateWorld, rival *matchedv1.Client) { w.put(rival) }},
		"deleted": {cause: func(w *gateWorld, rival *matchedv1.Client) {
			w.put(rival)
			testkit.Value(w.bucket.Delete(w.ctx, clientKey(rival).String(), kv.DeleteOptions{}))
		}},
		"expired": {cause: func(w *gateWorld, rival *matchedv1.Client) {
			w.put(rival, fold.WithTTL(time.Second))
			w.awaitExpiry(rival)
		}},
		"last good": {isServed: true, cause: func(w *gateWorld, rival *matchedv1.Client) {
			w.put(rival)
			testkit.Value(w.bucket.Put(w.ctx, clientKey(rival).String(), []byte("\xff"), kv.PutOptions{}))
			testkit.Must(w.t, w.db.Sync(w.ctx))
		}},
		"kept": {
			config: natskv.BucketConfig{MaxBytes: 8 << 20, DiscardOld: true}, isServed: true,
			cause: func(w *gateWorld, rival *matchedv1.Client) {
				w.put(rival)
				w.evict()
			},
		},
		"lost": {isServed: true, isLost: true, cause: func(w *gateWorld, rival *matchedv1.Client) {
			w.put(rival)
			w.lose(nil)
		}},
	}
}

// againstRivals writes wanted over old by each path, while rival is in each state.
func againstRivals(t *testing.T, old, wanted, rival *matchedv1.Client, refusal string) {
	t.Parallel()
	paths := writePaths()
	maps.Copy(paths, restorePaths())
	if wanted.GetHost() == old.GetHost() { // only a node or a command knows the other spellings
		maps.Copy(paths, nodelessPaths())
	}
	for pathName, path := range paths {
		for stateName, state := range rivalStates() {
			if state.isLost && strings.HasSuffix(pathName, withoutANode) {
				continue
			}
			own := old
			if !path.replaces {
				own = nil
			}
			if own == nil && !path.adds {
				continue
			}
			t.Run(pathName+"/"+stateName, func(t *testing.T) {
				testkit.Sample(t, 4)
				w := newGateWorld(t, state.config)
				write := path.prepare(w, own, wanted, 0)
				state.cause(w, rival)
				before := w.last(wanted).Version
				err := write()

				wantsReason := !state.isLost || !path.isConditional // the loss itself may be the reason
				switch after := w.last(wanted).Version; {
				case !state.isServed && (err != nil || after == before):
					t.Fatalf("got %v and the revision %v, want that the row is written", err, after)
				case !state.isServed:
					row, _, err := w.db.Tables.Client.GetByToken(w.ctx, wanted.GetToken())
					if err != nil {
						t.Errorf("the lookup of the token gives %v and %v, want no error", row.Key, err)
					}
				case err == nil || after != before:
					t.Errorf("got %v and the revision %v, want a refusal and %v", err, after, before)
				case wantsReason && !strings.Contains(err.Error(), refusal):
					t.Errorf("got %v, want %q", err, refusal)
				}
			})
		}
	}
}

func TestNoPathTakesAUniqueValue(t *testing.T) {
	old := &matchedv1.Client{Host: "own.example", Token: "own"}
	wanted := &matchedv1.Client{Host: "own.example", Token: "x"}
	againstRivals(t, old, wanted, &matchedv1.Client{Host: "rival.example", Token: "x"}, "unique index by_token")
}

func TestNoPathAddsASecondSpelling(t *testing.T) {
	testkit.Long(t)
	wanted, rival := &matchedv1.Client{Host: "Shop.example", Token: "x"}, &matchedv1.Client{Host: "shop.example"}
	againstRivals(t, nil, wanted, rival, "a match would serve only one")
}

// A path that goes by the key's row must see one that only the node has.
func TestNoPathTakesAKeptRowForAbsent(t *testing.T) {
	t.Parallel()
	old, wanted := &matchedv1.Client{Host: "own.example"}, &matchedv1.Client{Host: "own.example", Note: "new"}
	paths := writePaths()
	maps.Copy(paths, nodelessPaths())
	for name, path := range paths {
		t.Run(name, func(t *testing.T) {
			testkit.Sample(t, 4)
			w := newGateWorld(t, natskv.BucketConfig{MaxBytes: 8 << 20, DiscardOld: true})
			write := path.prepare(w, old, wanted, 0)
			w.evict()
			w.awaitListener("_rows-")
			err := write()

			row, _ := w.served(old)
			switch isWritten := row.Value.GetNote() == "new"; {
			case path.replaces && (err != nil || !isWritten):
				t.Errorf("got %v and the row %v, want that it is replaced", err, row.Value)
			case !path.replaces && (!errors.Is(err, kv.ErrKeyExists) || isWritten):
				t.Errorf("got %v and the row %v, want ErrKeyExists and the old row", err, row.Value)
			}
		})
	}
}

func TestARestoreLeavesOutOnlyNewDuplicates(t *testing.T) {
	client := func(host, token string) *matchedv1.Client { return &matchedv1.Client{Host: host, Token: token} }
	for _, verb := range [][]string{{"put-back"}, {"restore-bucket", "--overwrite", "--force"}} {
		t.Run(verb[0], func(t *testing.T) {
			w := newGateWorld(t, natskv.BucketConfig{})
			rows := []*matchedv1.Client{client("a.own", "taken"), client("a.pair", "twice"), client("a.two", "twice")}
			for _, row := range append(rows, client("a.stays", "twice")) {
				w.put(row, fold.AllowDuplicates())
			}
			testkit.Value(w.db.Export(w.ctx, w.path("backup")))
			for _, row := range rows {
				testkit.Must(t, w.db.Tables.Client.Delete(w.ctx, clientKey(row)))
			}
			rival := client("b.rival", "taken")
			w.put(rival)

			args := slices.Concat(verb, []string{w.path("backup"), "client.a", "--match", "text", "--yes"})
			err := w.fold(args...)
			if err == nil || !strings.Contains(err.Error(), clientKey(rival).String()) {
				t.Errorf("got %v, want a failure that names the rival", err)
			}
			for i, row := range rows {
				if _, isBack := w.served(row); isBack != (i > 0) {
					t.Errorf("%s is back: %v, want %v", row.GetHost(), isBack, i > 0)
				}
			}

			testkit.Must(t, w.fold(append(args, "--allow-duplicates")...))
			if _, isBack := w.served(rows[0]); !isBack {
				t.Error("the duplicate is missing, want it back with --allow-duplicates")
			}
		})
	}
}

func TestNoPathGoesByARestoredBucket(t *testing.T) {
	t.Parallel()
	old, wanted := &matchedv1.Client{Host: "own.example"}, &matchedv1.Client{Host: "own.example", Note: "new"}
	for name, path := range writePaths() {
		t.Run(name, func(t *testing.T) {
			testkit.Sample(t, 4)
			w := newGateWorld(t, natskv.BucketConfig{})
			w.put(&matchedv1.Client{Host: "first.example"})
			if path.replaces {
				w.put(&matchedv1.Client{Host: "own.example", Note: "in the backup"})
			}
			backup := natstest.BackUp(t, w.js.Conn(), "KV_gated")
			write := path.prepare(w, old, wanted, 0)
			w.lose(backup)

			before := w.last(wanted).Version
			err := write()
			if isWritten := w.last(wanted).Version != before; isWritten == path.isConditional {
				t.Errorf("got %v, and the row is written: %v; want %v", err, isWritten, !isWritten)
			} else if path.isConditional && err == nil {
				t.Error("got no error, want a refusal")
			}
		})
	}
}

func TestNoPathChangesADeadlineByAccident(t *testing.T) {
	t.Parallel()
	const ttl = time.Hour
	old, wanted := &matchedv1.Client{Host: "own.example"}, &matchedv1.Client{Host: "own.example", Note: "new"}
	for name, path := range writePaths() {
		if !path.replaces {
			continue
		}
		t.Run(name, func(t *testing.T) {
			testkit.Sample(t, 4)
			w := newGateWorld(t, natskv.BucketConfig{})
			write := path.prepare(w, old, wanted, ttl)
			before, _ := w.served(old)
			err := write()
			after, _ := w.served(old)

			var got deadlineResult
			switch moved := after.Expires.Sub(before.Expires); {
			case err != nil && after.Rev == before.Rev && strings.Contains(fold.Hint(err), "KeepTTL"):
				got = refusesDeadline
			case err != nil, after.Value.GetNote() != "new":
			case after.Expires.IsZero():
				got = removesDeadline
			case moved == 0:
				got = keepsDeadline
			case after.Expires.Equal(after.Time.Add(ttl)):
				got = renewsDeadline
			case moved < -ttl/2:
				got = restoresDeadline
			}
			if got != path.deadline || !before.Expires.Equal(before.Time.Add(ttl)) {
				t.Errorf("got %v, and the deadline %v after %v; want that the write %s it",
					err, after.Expires, before.Expires, path.deadline)
			}
		})
	}
}

// A rival takes the value while the command waits for its confirmation. A refusal then may follow stored parts.
func TestOnlyAnEarlyRefusalSaysThatNothingWasWritten(t *testing.T) {
	w := newGateWorld(t, natskv.BucketConfig{})
	good := w.put(&matchedv1.Client{Host: "own.example", Token: "x"})
	w.put(&matchedv1.Client{Host: "own.example", Token: "own"})
	env := map[string]string{"NATS_URL": w.srv.URL(), "FOLD_SCHEMA": w.path("proto")}
	args := []string{"revert", w.path("store"), "Client", "host=own.example", "--to", fmt.Sprint(good.Seq())}
	takeValue := onRead(func() { w.put(&matchedv1.Client{Host: "rival.example", Token: "x"}) })

	const (
		early = "nothing was written; to store the duplicate anyway, add --allow-duplicates"
		late  = "that row was not written; to store the duplicate anyway, add --allow-duplicates"
	)
	r := runProgram(t, &program{keyboard: takeValue}, env, args)
	if r.code != cli.ExitFailed || !strings.Contains(r.err, late) || strings.Contains(r.err, "nothing was written") {
		t.Errorf("during the write: got the exit code %d and %q, want a failure with %q", r.code, r.err, late)
	}

	r = run(t, env, append(args, "--yes")...)
	if r.code != cli.ExitFailed || !strings.Contains(r.err, early) {
		t.Errorf("before the write: got the exit code %d and %q, want a failure with %q", r.code, r.err, early)
	}
}
