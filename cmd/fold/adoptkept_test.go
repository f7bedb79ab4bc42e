package main

import (
	"fmt"
	"maps"
	"testing"
	"time"

	"github.com/typedfold/fold/internal/cli"
	"github.com/typedfold/fold/internal/follow/core"
	"github.com/typedfold/fold/internal/follow/kept"
	"github.com/typedfold/fold/internal/node/recovery"
	"github.com/typedfold/fold/internal/store/layout"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/natskv"
)

func TestEvictedTo(t *testing.T) {
	const before, after = 100, 101 // the store's last message is at 100
	type messages = map[string]lastMessage
	at := func(revision uint64, written int64) lastMessage { return lastMessage{revision, written, kv.OpPut} }
	aging := kv.LogInfo{First: 10, Last: 30, Retention: kv.Retention{EvictsCurrentValues: true, MaxAge: time.Hour}}
	empty, recreated, fenced, mirror := aging, aging, aging, aging
	empty.First, recreated.First, fenced.First, fenced.Markers.MessageTTL, mirror.Mirror = 31, 1, 1, true, true
	fence := kv.CheckKey(0) // any reserved key

	for name, c := range map[string]struct {
		log      kv.LogInfo
		messages messages
		want     uint64
		isShared bool
	}{
		"restored":              {aging, messages{"a": at(12, before), "b": at(30, after)}, 9, true},
		"only later messages":   {aging, messages{"b": at(10, after)}, 9, false},
		"all have aged out":     {empty, nil, 30, false},
		"re-created":            {recreated, messages{"a": at(1, after)}, 0, false},
		"behind a fence":        {fenced, messages{fence: at(1, before), "a": at(12, before)}, 12, true},
		"only the fence is old": {fenced, messages{fence: at(1, before), "b": at(20, after)}, 19, false},
		"no limit":              {kv.LogInfo{First: 10, Last: 30}, messages{"a": at(12, before)}, 0, false},
		"mirror":                {mirror, messages{"a": at(12, before)}, 0, false},
	} {
		facts := layout.Facts{Log: kv.LogIdentity{Samples: []kv.Sample{{Revision: 25, UnixNano: before}}}}
		if got, isShared := evictedTo(facts, c.log, c.messages); got != c.want || isShared != c.isShared {
			t.Errorf("%s: got %d and %t, want %d and %t", name, got, isShared, c.want, c.isShared)
		}
	}
}

func TestEvictedRowsWereWrittenBack(t *testing.T) {
	for rows, want := range map[evictedRows][2]bool{ // for one node, and for a fleet
		{}:                             {false, false},
		{lacked: 9}:                    {false, false},
		{lacked: 9, rewritten: 1}:      {false, false},
		{lacked: 1, rewritten: 9}:      {true, false},
		{rewritten: 9}:                 {true, true},
		{rewritten: 9, isBehind: true}: {true, false},
	} {
		if got := [2]bool{rows.wereWrittenBack(false), rows.wereWrittenBack(true)}; got != want {
			t.Errorf("%+v: got %v, want %v", rows, got, want)
		}
	}
}

// evictingFleet returns a fleet whose bucket has evicted three rows of the nodes n and other, and still has three.
func evictingFleet(t *testing.T, o natstest.Options) (f *lossFleet, n, other *lossNode) {
	f = newLossFleet(t, natskv.BucketConfig{MaxAge: time.Hour}, o)
	n, other = f.add("n", ""), f.add("other", "")
	f.set("cold", "a.1", "a.2", "b.1")
	f.catchUp(n, other)
	f.evict()
	f.set("warm", "a.3", "a.4", "b.2")
	f.catchUp(n, other)
	return f, n, other
}

// awaitStop waits until the nodes have noticed a restore.
func (f *lossFleet) awaitStop(nodes ...*lossNode) {
	for _, n := range nodes {
		testkit.Eventually(f.t, n.name+" stops", func() bool { return n.db.Err() != nil })
	}
}

// awaitSwitch waits until the nodes have loaded the new bucket, and then checks their rows.
func (f *lossFleet) awaitSwitch(nodes ...*lossNode) {
	f.t.Helper()
	for _, n := range nodes {
		testkit.Eventually(f.t, n.name+" switches", func() bool {
			logs := core.Follower(n.db.Fold).Logs()
			return n.db.Err() == nil && logs.Rows > 0 && logs.Rows == logs.Bucket
		})
	}
	f.wantRows(nodes...)
}

func (f *lossFleet) awaitNoDoubt(nodes ...*lossNode) {
	f.t.Helper()
	for _, n := range nodes {
		testkit.Retry(f.t, func() error {
			s := core.Follower(n.db.Fold).Status()
			if doubt := layout.Doubt(s.PendingAudit); doubt != 0 || s.Unconfirmed > 0 {
				const text = "%s has a doubt up to %d and %d unconfirmed rows, want none"
				return fmt.Errorf(text, n.name, doubt, s.Unconfirmed)
			}
			return nil
		})
	}
}

func TestARollbackKeepsTheRowsThatWereEvictedBeforeTheBackup(t *testing.T) {
	for _, keepsCreationTime := range []bool{false, true} {
		t.Run(fmt.Sprint("same creation time ", keepsCreationTime), func(t *testing.T) {
			disk := t.TempDir()
			f, n, other := evictingFleet(t, natstest.Options{StoreDir: disk})
			f.stop(other)
			f.set("", "a.2") // the backup has this delete, which the other node has yet to apply
			backUp := f.backUp
			if keepsCreationTime {
				testkit.Long(t)
				backUp = func() func() { return f.copyFiles(disk) }
			}
			restore, atBackup := backUp(), maps.Clone(f.rows)
			f.set("undone", "a.3", "a.new")
			f.catchUp(n)
			restore()
			f.rows = atBackup
			f.awaitStop(n)

			holdsAll(t, f.expect(t, cli.ExitOK, "adopt-log", "--fleet", n.dir, "--dry-run", "--drop-evicted"),
				"removing 3 of its 6 rows")
			holdsAll(t, f.expect(t, cli.ExitOK, "adopt-log", "--fleet", n.dir, "--yes"),
				"removing 1 of its 6 rows", "2 rows that the bucket had evicted before its backup")
			f.awaitSwitch(n)
			local := core.Follower(n.db.Fold).Store()
			missed := testkit.Value(kept.ReadRecord(local, testkit.Value(layout.FactsOf(local))))
			if missed.Before != 0 {
				t.Errorf("the node has missed %+v, want that it has followed the bucket from its start", missed)
			}
			pod := f.add("pod", "")
			f.wantRows(pod)

			f.start(other)
			if !keepsCreationTime { // otherwise it has seen nothing that the bucket has lost, and heals the others
				f.awaitSwitch(other)
				f.expect(t, cli.ExitOK, "confirm", n.dir, "--yes")
			}
			f.awaitNoDoubt(n, other, pod)
			f.wantRows(n, other, pod)
		})
	}
}

func TestARollbackToABackupThatHasAgedOut(t *testing.T) {
	f, n, other := evictingFleet(t, natstest.Options{})
	f.stop(other)
	f.evict()
	restore := f.backUp()
	f.set("undone", "a.new")
	f.catchUp(n)
	restore()
	delete(f.rows, "a.new")
	f.awaitStop(n)

	holdsAll(t, f.expect(t, cli.ExitFailed, "adopt-log", n.dir, "--yes"), "keep only the evicted ones")
	holdsAll(t, f.expect(t, cli.ExitOK, "adopt-log", n.dir, "--yes", "--force"), "6 rows that the bucket may have")
	f.awaitSwitch(n)
	f.stop(n)
	f.start(n)
	f.wantRows(n, f.add("pod", ""))
}

// The node that is behind has an evicted row whose delete was lost with the bucket's newest writes.
func TestNoEvictedRowStaysOnceTheRowsWereWrittenBack(t *testing.T) {
	for _, way := range []string{"recover", "adopt-log --fleet", "adopt-log"} {
		t.Run(way, func(t *testing.T) {
			f, n, behind := evictingFleet(t, natstest.Options{})
			restore := f.backUp()
			f.stop(behind)
			f.set("", "a.1")
			f.catchUp(n)
			restore()
			f.awaitStop(n)
			f.start(behind)
			f.awaitStop(behind)

			if way == "recover" {
				holdsNone(t, fmt.Sprint(f.recover(n.dir, recovery.Recovered, "--write-back").Notes), "evicted")
				f.awaitNoDoubt(n, behind)
			} else {
				f.expect(t, cli.ExitOK, "restore-bucket", n.dir, "--keep-later", "--yes")
				f.expect(t, cli.ExitOK, "adopt-log", n.dir, "--yes", fmt.Sprint("--fleet=", way != "adopt-log"))
			}
			if way == "adopt-log" {
				f.expect(t, cli.ExitOK, "adopt-log", behind.dir, "--yes")
			}
			f.awaitSwitch(n, behind)
		})
	}
}
