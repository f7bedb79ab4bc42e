package follower

import (
	"path/filepath"
	"testing"
	"time"

	"github.com/typedfold/fold/internal/kv/bucket"
	"github.com/typedfold/fold/internal/store/layout"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/store/logstore"
)

func TestARowThatExpiresUnburiedPassesItsEarlierValuesOn(t *testing.T) {
	rows := testkit.Value(logstore.Open(filepath.Join(t.TempDir(), "store"), logstore.Options{}))
	defer func() { testkit.Must(t, rows.Close()) }()
	var (
		permanent = kv.Update{Key: "a", Op: kv.OpPut, UnixNano: 1}
		expiring  = kv.Update{Key: "a", Op: kv.OpPut, UnixNano: 1, TTL: time.Second, TTLByFold: true}
		marker    = kv.Update{Key: "a", Op: kv.OpDelete, Reason: kv.ReasonMaxAge}
		burial    = kv.Update{Key: "a", Op: kv.OpDelete, Reason: kv.ReasonMaxAge, Author: bucket.BurialAuthor}
		pending   = map[string]grave{"a": {until: layout.Forever}}
	)
	for name, c := range map[string]struct {
		graves  map[string]grave
		updates []kv.Update
		want    int64
	}{
		"swept earlier":            {pending, []kv.Update{expiring}, layout.Forever},
		"with the server's marker": {nil, []kv.Update{permanent, expiring, marker, expiring}, layout.Forever},
		"buried in time":           {pending, []kv.Update{burial, expiring}, 0},
	} {
		s := newShortenings(rows, &graves{rows: c.graves}, []*Batch{{Updates: c.updates}})
		var last layout.Lifetime
		for i := range c.updates {
			last = testkit.Value(s.see(&c.updates[i]))
		}
		if last.ReplacedUntil != c.want {
			t.Errorf("%s: the new row has replaced values until %d, want %d", name, last.ReplacedUntil, c.want)
		}
	}
}

func TestABurialIsADeleteToAFoldWithoutTables(t *testing.T) {
	updates := []kv.Update{
		{Key: "a", Op: kv.OpAgedOut, Reason: kv.ReasonMaxAge, Author: bucket.BurialAuthor},
		{Key: "b", Op: kv.OpAgedOut, Reason: kv.ReasonMaxAge},
	}
	notRunning(kv.Cursor{}).endBuriedRows(updates)
	if a, b := updates[0].Op, updates[1].Op; a != kv.OpDelete || b != kv.OpAgedOut {
		t.Errorf("a burial is a %v and the server's marker a %v, want a delete and aged_out", a, b)
	}
}
