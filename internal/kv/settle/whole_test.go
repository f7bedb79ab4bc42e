package settle_test

import (
	"context"
	"fmt"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/typedfold/fold/internal/kv/settle"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/kv/kvtest"
)

// A scoped watch of a busy log skips revisions all the time, and the log has always moved on when it answers. So the watch
// gives up on a batch. The plain writes after that must not be held.
func TestOneBatchDelaysABusyWatchOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, log := t.Context(), kvtest.NewLog(kvtest.Options{Bucket: "test"})
		scope, err := kv.Prefixes("in.")
		if err != nil {
			t.Fatal(err)
		}
		inner, err := log.Open(ctx, kv.OpenRequest{Scope: scope})
		if err != nil {
			t.Fatal(err)
		}
		defer func() { _ = inner.Close(ctx) }()
		w := settle.NewWatch(inner, log, kv.Cursor{}, false, slog.New(slog.DiscardHandler))
		write := func(*kvtest.Log) {
			log.Set("out.x", "0")
			log.Set("in.x", "0")
		}
		write(log)
		if _, err := log.WriteBatch(ctx, kv.Batch{Ops: []kv.BatchOp{{Kind: kv.BatchPut, Key: "in.a"}, {Kind: kv.BatchPut, Key: "in.b"}}}); err != nil {
			t.Fatal(err)
		}
		log.Inject(kvtest.Fault{At: kvtest.PointDelivery, Times: 1 << 20, Do: write, Delay: 50 * time.Millisecond},
			kvtest.Fault{At: kvtest.PointInfo, Times: 1 << 20, Delay: 100 * time.Millisecond})
		var delays []time.Duration
		for began := time.Now(); time.Since(began) < 20*time.Second; {
			called := time.Now()
			if _, err := w.Next(ctx, kv.Delivery{}, 100, 1<<20); err != nil {
				t.Fatal(err)
			}
			if took := time.Since(called); took > time.Second {
				delays = append(delays, took)
			}
		}
		if len(delays) != 1 {
			t.Errorf("deliveries were held for %v, want one delay", delays)
		}
	})
}

// cutMirror is a mirror that has lost its origin after the first message of a batch of two.
type cutMirror struct {
	*kvtest.Log
	connected bool // it has not, and the origin lacks the second too
}

// cutWatch marks the first two revisions as a batch.
type cutWatch struct{ kv.Watch }

func (m cutMirror) Info(ctx context.Context) (kv.LogInfo, error) {
	info, err := m.Log.Info(ctx)
	info.Mirror, info.Connected = true, m.connected
	return info, err
}

func (w cutWatch) Next(ctx context.Context, into kv.Delivery, limit, maxBytes int) (kv.Delivery, error) {
	d, err := w.Watch.Next(ctx, into, limit, maxBytes)
	for i := range d.Updates {
		if u := &d.Updates[i]; u.Version.Seq() <= 2 {
			u.BatchSeq, u.BatchLen, u.BatchEnd = uint16(u.Version.Seq()), 2, u.Version.Seq() == 2
		}
	}
	return d, err
}

// A live fold waits for the rest of the batch however long that takes. A first load does not, or the node could not start.
func TestAMirrorThatIsCutOffInsideABatch(t *testing.T) {
	for loading, want := range map[bool]int{false: 2, true: 1} {
		synctest.Test(t, func(t *testing.T) {
			ctx, log := t.Context(), kvtest.NewLog(kvtest.Options{Bucket: "test"})
			log.Set("a", "1")
			inner, err := log.Open(ctx, kv.OpenRequest{})
			if err != nil {
				t.Fatal(err)
			}
			defer func() { _ = inner.Close(ctx) }()
			defer time.AfterFunc(time.Hour, func() { log.Set("b", "1") }).Stop()
			w := settle.NewWatch(cutWatch{inner}, cutMirror{Log: log}, kv.Cursor{}, loading, slog.New(slog.DiscardHandler))
			if d, err := w.Next(ctx, kv.Delivery{}, 100, 1<<20); err != nil || len(d.Updates) != want {
				t.Errorf("loading is %v: got %d updates, %v; want %d", loading, len(d.Updates), err, want)
			}
		})
	}
}

// A mirror of a mirror with a filter never gets the end of a batch that ends outside that filter.
func TestAMirrorWhoseOriginLacksTheEndOfABatch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
		defer cancel()
		log := kvtest.NewLog(kvtest.Options{Bucket: "test"})
		inner, err := log.Open(ctx, kv.OpenRequest{})
		if err != nil {
			t.Fatal(err)
		}
		defer func() { _ = inner.Close(ctx) }()
		w := settle.NewWatch(cutWatch{inner}, cutMirror{Log: log, connected: true}, kv.Cursor{}, false, slog.New(slog.DiscardHandler))
		log.Set("a", "1")
		var d kv.Delivery
		for err == nil && len(d.Updates) == 0 {
			d, err = w.Next(ctx, d, 100, 1<<20)
		}
		if err != nil {
			t.Error(err)
		}
	})
}

// laggingMirror is a mirror that has skipped a message. It gets the one that overwrote it after the second call of Info.
type laggingMirror struct {
	*kvtest.Log
	asked *int
}

func (m laggingMirror) Info(ctx context.Context) (kv.LogInfo, error) {
	info, err := m.Log.Info(ctx)
	if *m.asked++; *m.asked <= 2 {
		info.Lag = 1
	}
	info.Mirror, info.Connected = true, true
	if *m.asked == 2 {
		m.Set("a", "2")
	}
	return info, err
}

func TestAMirrorThatLagsIsWaitedFor(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, log := t.Context(), kvtest.NewLog(kvtest.Options{Bucket: "test"})
		scope, err := kv.Prefixes("a", "b")
		if err != nil {
			t.Fatal(err)
		}
		inner, err := log.Open(ctx, kv.OpenRequest{Scope: scope})
		if err != nil {
			t.Fatal(err)
		}
		defer func() { _ = inner.Close(ctx) }()
		w := settle.NewWatch(cutWatch{inner}, laggingMirror{log, new(int)}, kv.Cursor{}, false, slog.New(slog.DiscardHandler))
		log.Set("skipped", "1")
		log.Set("b", "1")
		var d kv.Delivery
		for err == nil && len(d.Updates) == 0 {
			d, err = w.Next(ctx, d, 100, 1<<20)
		}
		if err != nil || len(d.Updates) != 2 {
			t.Errorf("got %d updates, %v; want b and a", len(d.Updates), err)
		}
	})
}

// batchingWatch is a watch of a log that allows batches.
type batchingWatch struct{ kv.Watch }

func (w batchingWatch) Info() kv.LogInfo {
	info := w.Watch.Info()
	info.Batches = true
	return info
}

// While the watch was away, a batch wrote a and b, and both were written again. Either of those alone would show half of the batch.
// A backlog that takes too long is passed on in parts, so that a slow link makes progress.
func TestABacklogWithAGapIsPassedOnInOnePiece(t *testing.T) {
	for fillers, inOnePiece := range map[int]bool{10: true, 1000: false} {
		synctest.Test(t, func(t *testing.T) {
			ctx, log := t.Context(), kvtest.NewLog(kvtest.Options{Bucket: "test"})
			after := kv.CursorAt(log.Set("first", "0"))
			if _, err := log.WriteBatch(ctx, kv.Batch{Ops: []kv.BatchOp{{Kind: kv.BatchPut, Key: "a"}, {Kind: kv.BatchPut, Key: "b"}}}); err != nil {
				t.Fatal(err)
			}
			log.Set("a", "1")
			for i := range fillers {
				log.Set(fmt.Sprint("filler.", i), "0")
			}
			last := log.Set("b", "1")
			log.Inject(kvtest.Fault{At: kvtest.PointDelivery, Times: 1 << 20, Delay: 100 * time.Millisecond})
			inner, err := log.Open(ctx, kv.OpenRequest{After: after})
			if err != nil {
				t.Fatal(err)
			}
			defer func() { _ = inner.Close(ctx) }()
			w := settle.NewWatch(batchingWatch{inner}, log, after, false, slog.New(slog.DiscardHandler))
			d, err := w.Next(ctx, kv.Delivery{}, 1, 1<<20)
			if err != nil || len(d.Updates) == 0 || (d.Frontier == last) != inOnePiece {
				t.Errorf("%d fillers: %d updates up to revision %d of %d, %v", fillers, len(d.Updates), d.Frontier, last, err)
			}
			if !inOnePiece && w.Settled() > after.Revision() {
				t.Errorf("settled at %d without the row b", w.Settled())
			}
		})
	}
}

// The mirror has skipped revision 1. It gets the newer value of that key only after the watch has read all that it has.
func TestAMirrorThatLagsIsNotSettled(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, log := t.Context(), kvtest.NewLog(kvtest.Options{Bucket: "test"})
		inner, err := log.Open(ctx, kv.OpenRequest{})
		if err != nil {
			t.Fatal(err)
		}
		defer func() { _ = inner.Close(ctx) }()
		w := settle.NewWatch(mirrorWatch{inner}, laggingMirror{log, new(int)}, kv.Cursor{}, false, slog.New(slog.DiscardHandler))
		log.RemoveMessage(log.Set("a", "1"))
		log.Set("b", "1")
		var d kv.Delivery
		for err == nil && w.Settled() < 1 {
			w.Settle(1)
			d, err = w.Next(ctx, d, 100, 1<<20)
		}
		if err != nil || len(d.Updates) != 2 {
			t.Errorf("settled with %d updates, %v; want b and a", len(d.Updates), err)
		}
	})
}

type mirrorWatch struct{ kv.Watch }

func (w mirrorWatch) Info() kv.LogInfo {
	info := w.Watch.Info()
	info.Mirror = true
	return info
}
