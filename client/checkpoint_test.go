package client_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/typedfold/fold/client"
	"github.com/typedfold/fold/internal/testkit"
)

// consumeOne runs the guide's consumer for one record.
func consumeOne(ctx context.Context, w *world, saved checkpoint) (body string, after checkpoint, err error) {
	enough := errors.New("enough")
	err = consume(ctx, w.b, w.addr, saved, func(rec client.SequencedRecord, at checkpoint) error {
		body, after = string(rec.Body), at
		return enough
	})
	if errors.Is(err, enough) {
		err = nil
	}
	return body, after, err
}

func TestAResumedConsumerLearnsOfLostRecords(t *testing.T) {
	t.Parallel()
	// The checkpoint is at 2. These batches replace the records that it has covered.
	for name, batches := range map[string][][]string{
		"beyond the tail": {{"x"}},
		"at the tail":     {{"x", "y"}},
		"between batches": {{"x", "y"}, {"z"}},
		"inside a batch":  {{"x", "y", "z"}},
	} {
		t.Run(name, func(t *testing.T) {
			ctx := testkit.Context(t)
			w := newWorld(ctx, t, single.URL(), client.StreamConfig{})
			at(t, 0)(w.a.Append(ctx, w.addr, rec("a", "b")...))
			_, saved, err := consumeOne(ctx, w, checkpoint{})
			testkit.Must(t, err)
			body, saved, err := consumeOne(ctx, w, saved)
			if body != "b" || err != nil {
				t.Fatalf("resumed with %q, %v; want b", body, err)
			}

			w = newWorld(ctx, t, single.URL(), client.StreamConfig{})
			testkit.Eventually(t, "the clock moves on", func() bool { return time.Now().UnixMilli() > saved.Timestamp })
			for _, batch := range batches {
				_, err := w.a.Append(ctx, w.addr, rec(batch...)...)
				testkit.Must(t, err)
			}
			if body, _, err := consumeOne(ctx, w, saved); !errors.Is(err, client.ErrHistoryChanged) {
				t.Fatalf("resumed with %q, %v; want ErrHistoryChanged", body, err)
			}
		})
	}
}

func TestACheckpointOutlastsAFenceAndATrim(t *testing.T) {
	check(t, func(ctx context.Context, t *testing.T, w *world) {
		at(t, 0)(w.a.Append(ctx, w.addr, rec("a")...))
		_, saved, err := consumeOne(ctx, w, checkpoint{})
		testkit.Must(t, err)
		testkit.Eventually(t, "the clock moves on", func() bool { return time.Now().UnixMilli() > saved.Timestamp })
		w.fence(ctx, t, "next")
		at(t, 1)(w.a.Presenting("next").Append(ctx, w.addr, rec("b")...))
		_, err = w.a.Trim(ctx, w.addr, 1)
		testkit.Must(t, err)
		if body, _, err := consumeOne(ctx, w, saved); body != "b" || err != nil {
			t.Fatalf("resumed with %q, %v; want b", body, err)
		}
	})
}

func TestPreviousTimestampNeedsAStartByNumber(t *testing.T) {
	check(t, func(ctx context.Context, t *testing.T, w *world) {
		for _, o := range []client.ReadOptions{{TailOffset: new(uint64(1))}, {Since: time.UnixMilli(1)}} {
			o.PreviousTimestamp = 1
			var last error
			for _, err := range w.a.Read(ctx, w.addr, o) {
				last = err
			}
			if !errors.As(last, new(*client.InvalidError)) {
				t.Errorf("a read with %+v returned %v, want an InvalidError", o, last)
			}
		}
	})
}
