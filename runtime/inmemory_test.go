package runtime_test

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"time"

	node "github.com/typedfold/fold"
	"github.com/typedfold/fold/foldtest"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/foldtest/gen/tally/v1/tallyv1fold"
	"github.com/typedfold/fold/internal/testkit/ondisk"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/kv"
)

// An export is the only file that such a node writes.
func TestANodeInMemoryErasesAPurgedSecret(t *testing.T) {
	a, ctx := newSecret(t), testkit.Context(t)
	db := a.open(withSecret, false, "", node.InMemory(), func(c *node.Config) { c.Repair.Source = nil })
	export := func() string {
		dir := filepath.Join(t.TempDir(), "x")
		testkit.Must(t, db.Sync(ctx))
		_, err := db.Export(ctx, dir)
		testkit.Must(t, err)
		return dir
	}
	a.wantHeld(export())
	a.purge()
	if files := ondisk.Holding(t, export(), purgedText); len(files) > 0 {
		t.Errorf("the purged secret is in %v, want it nowhere", files)
	}
}

func TestAProjectionReportsThatItIsInMemory(t *testing.T) {
	t.Parallel()
	skip := func(*tallyv1fold.TallyTx, tallyv1fold.TallyRecord) error { return nil }
	p := foldtest.OpenProjection(t, tallyv1fold.ProjectTally, skip, node.InMemory())
	if s := p.Status().Store; !s.InMemory || s.Path != "" {
		t.Errorf("the store is in memory: %v, at the path %q; want true and no path", s.InMemory, s.Path)
	}
}

func TestNoHintOfANodeInMemoryNeedsADirectory(t *testing.T) {
	now := time.Now()
	table := func(t runtime.TableStatus) runtime.Status { return runtime.Status{Tables: []runtime.TableStatus{t}} }
	deleted := &runtime.MassDelete{Last: now, Removed: 100, FirstRevision: 7}
	// These parts of a hint need a store or an artifact on a disk.
	needs := []string{
		"fold rows", "fold log", "fold revert", "fold put-back", "artifact", "one node's rows", "the disk",
	}
	hintsForDisk := func(s runtime.Status) (hints []string, findings int) {
		for _, c := range s.Conditions(now) {
			for _, f := range c.Findings {
				findings++
				for _, need := range needs {
					if strings.Contains(f.Hint, need) {
						hints = append(hints, fmt.Sprintf("%s: %s", c.Short, f.Hint))
						break
					}
				}
			}
		}
		return hints, findings
	}
	for name, s := range map[string]runtime.Status{
		"a rejection":        table(runtime.TableStatus{RejectedKeys: 1}),
		"an unusable table":  table(runtime.TableStatus{RejectedKeys: 1, Unusable: true}),
		"a mass delete":      table(runtime.TableStatus{MassDelete: deleted}),
		"a journaled one":    table(runtime.TableStatus{MassDelete: deleted, ChangedHour: 100}),
		"a mass change":      table(runtime.TableStatus{MassChange: &runtime.MassChange{Last: now, Overwritten: 100}}),
		"a purged bucket":    table(runtime.TableStatus{MassChange: &runtime.MassChange{Last: now, Purged: 100}}),
		"an evicting bucket": {Owed: kv.AuditListing.String()},
		"unproven rows":      {Unproven: true},
		"unconfirmed rows":   {Unconfirmed: 1},
		"a stuck commit":     {Stuck: &runtime.Stuck{Part: runtime.StuckCommit, Since: now}},
	} {
		hints, want := hintsForDisk(s)
		if len(hints) == 0 {
			t.Errorf("for %s, a node on a disk has no hint with one of %q, want one", name, needs)
		}
		s.Store.InMemory = true
		if hints, got := hintsForDisk(s); len(hints) > 0 || got != want {
			t.Errorf("for %s, a node in memory has %d findings with the hints %q, want %d without one of %q",
				name, got, hints, want, needs)
		}
	}
}
