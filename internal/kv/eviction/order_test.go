package eviction

import (
	"context"
	"slices"
	"testing"
	"time"

	"github.com/typedfold/fold/runtime/kv"
)

// messages is a log whose revisions begin at 10.
type messages []kv.Update

func (m messages) EntryFrom(_ context.Context, revision uint64) (kv.Entry, error) {
	revision = max(revision, 10)
	if int(revision-10) >= len(m) {
		return kv.Entry{}, kv.ErrKeyNotFound
	}
	e := kv.Entry{Update: m[revision-10]}
	e.Version = kv.Revision(revision)
	return e, nil
}

func TestFirstMortal(t *testing.T) {
	info := kv.LogInfo{Retention: kv.Retention{MaxAge: time.Hour}, ServerTime: time.Unix(1800, 0)}
	plain, never, short := kv.Update{Key: "a"}, kv.Update{Key: "b", TTL: -1}, kv.Update{Key: "c", TTL: time.Second}
	overdue := kv.Update{Key: "d", UnixNano: -int64(time.Hour)}
	for name, c := range map[string]struct {
		log  messages
		want uint64
	}{
		"a plain value":            {messages{plain, never}, 10},
		"a value with a TTL":       {messages{short, plain}, 10},
		"behind an immortal value": {messages{never, never, plain}, 12},
		"behind a reserved key":    {messages{{Key: kv.FenceKey(1)}, plain}, 11},
		"behind an overdue value":  {messages{overdue, plain}, 11},
		"only immortal values":     {messages{never}, 0},
		"behind too many of them":  {append(slices.Repeat(messages{never}, 16), plain), 0},
	} {
		if got, found := FirstMortal(t.Context(), c.log, info); got != c.want || found != (c.want != 0) {
			t.Errorf("%s: got revision %d and %t, want %d", name, got, found, c.want)
		}
	}
}

func TestWhichLimitsKeepOrder(t *testing.T) {
	floor := kv.Floor{Life: time.Second, Bytes: 1000, Messages: Unlimited}
	for name, c := range map[string]struct {
		retention kv.Retention
		want      bool
	}{
		"no limit":           {kv.Retention{}, false},
		"only TTLs":          {kv.Retention{EvictsInside: true, Floor: floor}, false},
		"a max age":          {kv.Retention{MaxAge: time.Hour, AgeLimit: time.Hour}, true},
		"a size and TTLs":    {kv.Retention{EvictsByLimit: true, EvictsInside: true, Floor: floor}, true},
		"interest retention": {kv.Retention{EvictsByLimit: true, EvictsInside: true}, false},
	} {
		if got := LimitsKeepOrder(kv.LogInfo{Retention: c.retention}); got != c.want {
			t.Errorf("%s: got %t, want %t", name, got, c.want)
		}
	}
}
