package repairs

import (
	"encoding/binary"
	"errors"
	"fmt"
	"testing"

	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/rig"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/kv/kvtest"
	"github.com/typedfold/fold/runtime/store"
)

// TestAnotherLogIsRefused: a log that was replaced or rewound stops the fold unchanged, and reads still work.
func TestAnotherLogIsRefused(t *testing.T) {
	for _, c := range []struct {
		name   string
		change func(l *kvtest.Log)
		want   error
	}{
		{"replaced", func(l *kvtest.Log) {
			l.Recreate()
			for range 9 {
				l.Set("route.t.a", "")
			}
		}, runtime.ErrLogReplaced},
		{"rewound", func(l *kvtest.Log) {
			l.Rewind(2)
		}, runtime.ErrLogRewound},
		{"rewound and written to", func(l *kvtest.Log) {
			l.Rewind(2)
			for i := range 9 {
				l.Set(fmt.Sprintf("route.t.z%d", i), "")
			}
		}, runtime.ErrLogRewound},
	} {
		for _, running := range []bool{true, false} {
			t.Run(fmt.Sprintf("%s, running=%v", c.name, running), func(t *testing.T) {
				dir, log := t.TempDir(), rig.NewHistoryLog(8)
				for i := range 4 {
					rig.SetRoute(t, log, rig.Route("t", "a", fmt.Sprint(i)))
				}
				tb := rig.Start(t, log, rig.OpenStore(t, rig.Backends[0], dir), rig.StartOptions{})
				tb.CaughtUp(t, log)
				if running {
					c.change(log)
				} else {
					tb.Close(t)
					c.change(log)
					tb = rig.Start(t, log, rig.OpenStore(t, rig.Backends[0], dir), rig.StartOptions{})
				}
				select {
				case <-tb.Fold.Done():
				case <-testkit.Context(t).Done():
					t.Fatal("the fold is still running")
				}
				var changed *runtime.LogChangedError
				if err := tb.Fold.Err(); !errors.Is(err, c.want) || !errors.As(err, &changed) || changed.Cursor != kv.CursorAt(4) || changed.Hint() == "" {
					t.Errorf("stopped with %v", err)
				}
				if tb.Fold.Cursor() != kv.CursorAt(4) {
					t.Errorf("at %v", tb.Fold.Cursor())
				}
				rig.WantRoute(t, tb, "t", "a", "3")
				rig.WantRoute(t, tb, "t", "z0", "")
			})
		}
	}
}

// TestLogRecord: what is kept of the log is its creation time and a few messages, the newest last, however long the
// fold runs.
func TestLogRecord(t *testing.T) {
	log := rig.NewLog()
	s := rig.OpenStore(t, rig.Backends[0], t.TempDir())
	tb := rig.Start(t, log, s, rig.StartOptions{})
	for i := range 300 {
		rig.SetRoute(t, log, rig.Route("t", fmt.Sprint(i%3), fmt.Sprint(i)))
		tb.CaughtUp(t, log)
	}
	var v store.Value
	if ok, err := s.Get(store.MetaKey("log"), &v); err != nil || !ok {
		t.Fatal("no record of the log", err)
	}
	defer v.Release()
	b := v.Bytes[1:]
	created, n := binary.Varint(b)
	count, m := binary.Uvarint(b[n:])
	b = b[n+m:]
	info, err := log.Info(testkit.Context(t))
	if err != nil || created != info.Created.UnixNano() || count < 2 || count > 4 {
		t.Fatalf("created %d, %d samples (%v)", created, count, err)
	}
	last := uint64(0)
	for range count {
		rev, n := binary.Uvarint(b)
		_, m := binary.Varint(b[n:])
		b = b[n+m:]
		if rev <= last {
			t.Errorf("sample %d after %d", rev, last)
		}
		last = rev
	}
	if last != 300 || len(b) != 0 {
		t.Errorf("the newest sample is %d, %d bytes are left", last, len(b))
	}
}

func TestDamagedLogRecordStopsTheFold(t *testing.T) {
	for _, bad := range []string{"", "\x02", "\x01", "\x01\x02\x05\x01", "\x01\x02\x00x", "\x01\x02\xff\xff\x03"} {
		dir, log := t.TempDir(), rig.NewLog()
		s := rig.OpenStore(t, rig.Backends[0], dir)
		if err := s.Apply(testkit.Context(t), &store.Batch{Ops: []store.Op{{Key: store.MetaKey("log"), Value: []byte(bad)}}}, kv.Cursor{}); err != nil {
			t.Fatal(err)
		}
		tb, err := rig.TryStart(t, log, s, rig.StartOptions{})
		if err != nil {
			t.Fatal(err)
		}
		testkit.Receive(t, "the fold stops", tb.Fold.Done())
		if err := tb.Fold.Err(); !errors.Is(err, store.ErrCorrupt) {
			t.Errorf("record %q: %v", bad, err)
		}
		if err := tb.Fold.Close(); err != nil {
			t.Error(err)
		}
	}
}

// TestAnOlderSampleDoesNotProveTheLog: the log loses its last message and is written past that revision again, and the cursor's
// message is superseded by then. The older samples still match, which proves nothing, so an audit is pending.
func TestAnOlderSampleDoesNotProveTheLog(t *testing.T) {
	dir, log := t.TempDir(), rig.NewLog()
	tb := rig.Start(t, log, rig.OpenStore(t, rig.Backends[0], dir), rig.StartOptions{})
	const cold = 130 // writes until some older ones are remembered
	for i := range cold {
		rig.SetRoute(t, log, rig.Route("t", fmt.Sprint("cold", i), ""))
		tb.CaughtUp(t, log)
	}
	rig.SetRoute(t, log, rig.Route("t", "lost", ""))
	tb.CaughtUp(t, log)
	tb.Close(t)
	log.Rewind(cold)
	rig.SetRoute(t, log, rig.Route("t", "new", "1"))
	rig.SetRoute(t, log, rig.Route("t", "new", "2"))
	tb = rig.Start(t, log, rig.OpenStore(t, rig.Backends[0], dir), rig.StartOptions{})
	tb.CaughtUp(t, log)
	rig.WantRoute(t, tb, "t", "new", "2")
	wantPendingAudit(t, tb, "identity", cold+2)
}
