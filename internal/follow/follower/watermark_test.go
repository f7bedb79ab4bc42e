package follower

import (
	"testing"
	"time"

	"github.com/typedfold/fold/runtime/kv"
)

func TestWhenAScopedWatermarkIsSaved(t *testing.T) {
	const log, revision = 1, 5000
	began := time.Unix(1e9, 0)

	for name, c := range map[string]struct {
		log      int64
		revision uint64
		age      time.Duration
		want     bool
	}{
		"a quiet bucket":           {log, revision, 24 * time.Hour, false},
		"a few recent writes":      {log, revision + scopedSaveRevisions - 1, scopedSaveAge - 1, false},
		"many writes":              {log, revision + scopedSaveRevisions, time.Second, true},
		"one write, long ago":      {log, revision + 1, scopedSaveAge, true},
		"a rewound log":            {log, 7, time.Second, true},
		"a log that is re-created": {log + 1, revision, time.Second, true},
	} {
		m := scopedWatermark{created: log, saved: kv.Watermark{Revision: revision, UnixNano: began.UnixNano()}}
		w := kv.Watermark{Revision: c.revision, UnixNano: began.Add(c.age).UnixNano()}
		if got := m.note(c.log, w); got != c.want {
			t.Errorf("%s: got %t, want %t", name, got, c.want)
		}
	}
}
