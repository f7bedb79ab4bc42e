package restore

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/typedfold/fold/internal/kv/trim"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/kv/kvtest"
	"github.com/typedfold/fold/runtime/protocol"
)

// distantLog delays the request and the reply of Info by a second each.
type distantLog struct{ *kvtest.Log }

func (l distantLog) Info(ctx context.Context) (kv.LogInfo, error) {
	time.Sleep(time.Second)
	defer time.Sleep(time.Second)
	return l.Log.Info(ctx)
}

func TestSlowReplyHidesNoLaterCompaction(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		log := distantLog{kvtest.NewLog(kvtest.Options{})}
		testkit.Must(t, log.Trimmer().Record(t.Context(), trim.Record{UpTo: 1}))
		compacted := testkit.Value(log.Log.Info(t.Context())).ServerTime
		time.Sleep(time.Hour)

		for offset, want := range map[time.Duration]bool{-time.Millisecond: true, time.Minute: false} {
			head := protocol.Moment{Revision: 5, UnixNano: compacted.Add(offset).UnixNano()}
			c := &Comparison{source: &source{head: head}}
			if got, err := c.CompactedLater(t.Context(), log); got != want || err != nil {
				t.Errorf("store updated %v after the compaction: got %v, %v; want %v", offset, got, err, want)
			}
		}
	})
}
