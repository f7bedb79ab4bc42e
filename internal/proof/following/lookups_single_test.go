package following

import (
	"bytes"
	"encoding/hex"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/zeebo/blake3"

	"github.com/typedfold/fold/internal/store/groups"
	"github.com/typedfold/fold/internal/testkit"
	lookedv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/looked/v1"
	lf "github.com/typedfold/fold/internal/testkit/foldtest/gen/looked/v1/lookedv1fold"
	"github.com/typedfold/fold/internal/testkit/ondisk"
	"github.com/typedfold/fold/internal/testkit/rig"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/store"
)

func TestPeekByAUniqueValueAllocatesNothing(t *testing.T) {
	n, token := newLookupNode(t, 0, vfs.NewMem()), bytes.Repeat([]byte{0xFE}, 64)
	n.put(&lookedv1.Service{Id: 1, Token: token, Aliases: []string{"a.example.com", "twice"}, Zone: "eu-west", Rank: -7})
	n.put(&lookedv1.Service{Id: 2, Aliases: []string{"twice"}})
	n.start(runtime.Resident())
	for _, c := range []struct {
		name string
		want bool
		peek func() (*lookedv1.Service, bool)
	}{
		{"64 bytes", true, func() (*lookedv1.Service, bool) { return n.table.PeekByToken(token) }},
		{"absent", false, func() (*lookedv1.Service, bool) { return n.table.PeekByToken(token[1:]) }},
		{"a repeated field", true, func() (*lookedv1.Service, bool) { return n.table.PeekByAlias("a.example.com") }},
		{"a duplicate", false, func() (*lookedv1.Service, bool) { return n.table.PeekByAlias("twice") }},
		{"two fields", true, func() (*lookedv1.Service, bool) { return n.table.PeekBySlot("eu-west", -7) }},
	} {
		var ok bool
		if allocs := testing.AllocsPerRun(1000, func() { _, ok = c.peek() }); allocs != 0 || ok != c.want {
			t.Errorf("%s: %v allocations, found %v; want none, %v", c.name, allocs, ok, c.want)
		}
	}
}

func TestPeekByAUniqueValueNeedsALiveResidentTable(t *testing.T) {
	n := newLookupNode(t, 0, vfs.NewMem())
	wantPanic := func(table lf.ServiceTable, text string) {
		defer func() {
			if got := fmt.Sprint(recover()); !strings.Contains(got, text) {
				t.Errorf("the panic is %q, want one with %q", got, text)
			}
		}()
		table.PeekByAlias("a")
	}
	n.start()
	wantPanic(n.table, "Resident")
	n.stop()
	n.start(runtime.Resident())
	snap := testkit.Value(n.fold.Snapshot())
	defer func() { _ = snap.Close() }()
	wantPanic(n.table.At(snap), "snapshot")
}

// moveValues gives a token and a host to one of three rows, and takes them from the others, in one batch.
func (n *lookupNode) moveValues(to int) {
	batch := runtime.NewBatch(n.log)
	for _, id := range n.r.Perm(3) {
		s := &lookedv1.Service{Id: uint32(id)}
		if id == to%3 {
			s.Token, s.Hosts = []byte("moves"), []string{[]string{"a.example.com", "*.example.com"}[to%2]}
		}
		lf.NewServiceWriter(n.log).PutIn(batch, s)
	}
	testkit.Must(n.t, batch.Commit(n.ctx))
	n.catchUp()
}

// findMovedValues returns an error unless each lookup finds exactly one row, which has the value.
func (n *lookupNode) findMovedValues() error {
	if row, ok, err := n.table.GetByToken(n.ctx, []byte("moves")); err != nil || !ok || string(row.Value.Token) != "moves" {
		return fmt.Errorf("the get returns %v, %v, %v", row.Value, ok, err)
	}
	rows := 0
	for row, err := range n.table.MatchByHost(n.ctx, "a.example.com") {
		rows++
		if err != nil || len(row.Value.Hosts) == 0 {
			return fmt.Errorf("the match yields %v, %v", row.Value, err)
		}
	}
	if rows != 1 {
		return fmt.Errorf("the match yields %d rows", rows)
	}
	return nil
}

func TestAReaderAlwaysFindsAValueThatMoves(t *testing.T) {
	n := newLookupNode(t, 0, vfs.NewMem())
	n.start()
	n.moveValues(0)
	var stop atomic.Bool
	var wg sync.WaitGroup
	defer wg.Wait()
	defer stop.Store(true)
	wg.Go(func() {
		for !stop.Load() {
			if err := n.findMovedValues(); err != nil {
				t.Error(err)
				return
			}
		}
	})
	for i := range testkit.Rounds(600) {
		if i%3 == 0 {
			n.settle() // so that the next batch finds the reader in the row file
		}
		n.moveValues(i + 1)
	}
}

// A get reads a group and then its row, without a snapshot. Here the value moves between the two, and the file catches up.
func TestAGetFindsAValueThatMovesDuringIt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newLookupNode(t, 0, vfs.NewMem())
		n.start()
		n.moveValues(0)
		n.settle()
		moves := 0
		n.store.beforeRow = func() {
			moves++
			n.moveValues(moves)
			n.settle()
		}
		if err := n.findMovedValues(); err != nil || moves != 1 {
			t.Errorf("%v, after %d moves", err, moves)
		}
	})
}

// groupRecordKeys returns the 15 bytes of hash that the row file has for each group of the store's entries.
func (n *lookupNode) groupRecordKeys() map[string]bool {
	list, keys := groups.Parse([]byte(rig.Dump(n.t, n.store, store.SpaceMeta)[groups.Key])), map[string]bool{}
	for _, entry := range rig.IndexKeys(n.t, n.store) {
		if ix, group := list.Find([]byte(entry)); ix != nil {
			sum := blake3.Sum256(group)
			keys[string(sum[1:16])] = true
		}
	}
	return keys
}

func TestAPurgeErasesTheGroupsOfARow(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newLookupNode(t, 0, vfs.Default)
		n.start(runtime.Resident())
		n.put(&lookedv1.Service{Id: 1, Token: []byte("kept"), Hosts: []string{"shared.example"}, Path: "/kept"})
		n.settle()
		kept := n.groupRecordKeys()
		var traces []string
		for _, version := range []string{"first", "second"} {
			token, path, host := version+"token", version+"path", version+"host"
			n.put(&lookedv1.Service{Id: 2, Token: []byte(token), Hosts: []string{"shared.example", host}, Path: "/" + path, Rank: 5})
			n.settle()
			added := []string{token, strings.ToUpper(hex.EncodeToString([]byte(token))), path, host}
			for key := range n.groupRecordKeys() {
				if !kept[key] {
					added = append(added, key)
				}
			}
			for _, text := range added {
				if ondisk.Holding(t, n.dir, text) == nil {
					t.Fatalf("no file has %q before the purge", text)
				}
			}
			traces = append(traces, added...)
			if len(added) == 4 {
				t.Fatal("the row has no groups of its own")
			}
		}
		n.delete(lf.ServiceKey{ID: 2}, runtime.Purge())
		time.Sleep(time.Minute)
		synctest.Wait()
		for _, text := range traces {
			if files := ondisk.Holding(t, n.dir, text); files != nil {
				t.Errorf("%q is in %v", text, files)
			}
		}
		n.settled = true // the row file is still there, and still right
		n.checkGets(n.live(), request{token: "kept"})
	})
}
