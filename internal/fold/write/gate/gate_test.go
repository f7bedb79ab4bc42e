package gate

import (
	"testing"
	"time"

	"github.com/typedfold/fold/internal/kv/bulk"
	"github.com/typedfold/fold/runtime/kv"
)

func TestStateOf(t *testing.T) {
	at := func(op kv.Op, revision uint64, unixNano int64) kv.Update {
		return kv.Update{Op: op, Version: kv.Revision(revision), UnixNano: unixNano}
	}
	row := Served{Revision: 5, UnixNano: 50}
	rejected, kept, expired := row, row, row
	rejected.IsRejected, kept.Outlasts, expired.HasExpired = true, true, true

	for name, c := range map[string]struct {
		last kv.Update
		row  Served
		want State
	}{
		"no row":                        {kv.Update{}, Served{}, AsInBucket},
		"the same value":                {at(kv.OpPut, 5, 50), row, AsInBucket},
		"a later value":                 {at(kv.OpPut, 6, 60), rejected, AsInBucket},
		"a later delete":                {at(kv.OpDelete, 6, 60), kept, AsInBucket},
		"a later value in a new log":    {at(kv.OpPut, 1, 60), row, AsInBucket},
		"a rejected value":              {at(kv.OpPut, 5, 50), rejected, LastGood},
		"an evicted value":              {kv.Update{}, kept, Kept},
		"an evicted value's marker":     {at(kv.OpAgedOut, 6, 60), kept, Kept},
		"an expired value":              {kv.Update{}, expired, Expired},
		"an expired value's marker":     {at(kv.OpAgedOut, 6, 60), expired, Expired},
		"a value that is yet to expire": {at(kv.OpPut, 5, 50), expired, AsInBucket},
		"no message":                    {kv.Update{}, row, Missing},
		"an earlier value":              {at(kv.OpPut, 4, 40), row, Missing},
		"an earlier delete":             {at(kv.OpDelete, 4, 40), kept, Missing},
	} {
		if got := StateOf(&c.last, c.row); got != c.want {
			t.Errorf("%s: got the state %d, want %d", name, got, c.want)
		}
	}
}

func TestKeepingAndOutlives(t *testing.T) {
	const written, minute = 1000, int64(time.Minute)
	for name, c := range map[string]struct {
		old  kv.Update
		kept kv.PutOptions
		// outlives is for a new value with a TTL of 90 s.
		outlives bool
	}{
		"permanent": {kv.Update{}, kv.PutOptions{}, true},
		"never":     {kv.Update{TTL: -1}, kv.PutOptions{TTL: bulk.TTLNever}, true},
		"a longer TTL": {
			kv.Update{TTL: 2 * time.Minute}, kv.PutOptions{TTL: 2 * time.Minute, Expires: written + 2*minute}, true,
		},
		"a kept deadline": {
			kv.Update{TTL: time.Minute, Expires: written + 5},
			kv.PutOptions{TTL: time.Minute, Expires: written + 5}, false,
		},
	} {
		c.old.Op, c.old.UnixNano = kv.OpPut, written
		kept := Keeping(kv.PutOptions{}, &c.old)
		if kept != c.kept || Outlives(&c.old, kept) {
			t.Errorf("%s: got %+v, want %+v, which the old value does not outlive", name, kept, c.kept)
		}
		if got := Outlives(&c.old, kv.PutOptions{TTL: 90 * time.Second}); got != c.outlives {
			t.Errorf("%s: Outlives returns %v, want %v", name, got, c.outlives)
		}
	}
}
