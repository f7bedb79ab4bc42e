package ring

import (
	"errors"
	"iter"
	"slices"
	"testing"

	runtime "github.com/typedfold/fold/runtime"

	"github.com/typedfold/fold/examples/hashring/gen/ring/v1/ringv1fold"
)

func gone(op runtime.Op, ring, id string) ringv1fold.OriginEvent {
	return ringv1fold.OriginEvent{Op: op, Key: key(ring, id)}
}

func TestHooksRebuildWhatABatchChanges(t *testing.T) {
	r := NewRings()
	rows := func(yield func(ringv1fold.OriginRow, error) bool) {
		for _, e := range []ringv1fold.OriginEvent{put("cdn", "o1", 1), put("cdn", "o2", 1), put("api", "a1", 1)} {
			if !yield(ringv1fold.OriginRow{Key: e.Key, Value: e.New}, nil) {
				return
			}
		}
	}
	if err := r.LoadOrigin(t.Context(), rows); err != nil {
		t.Fatal(err)
	}
	api := r.Get("api")
	batch := []ringv1fold.OriginEvent{
		put("cdn", "o3", 2), gone(runtime.OpDelete, "cdn", "o1"), put("cdn", "o4", 0), put("new", "n1", 1),
		gone(runtime.OpPurge, "cdn", "never.there"), gone(runtime.OpAgedOut, "cdn", "o2"),
	}
	for range 2 { // after a crash a batch may come again
		old := r.Get("cdn")
		was := ids(old)
		if err := r.ApplyOrigin(t.Context(), batch); err != nil {
			t.Fatal(err)
		}
		if got := ids(r.Get("cdn")); !slices.Equal(got, []string{"o2", "o3"}) {
			t.Errorf("cdn: %q", got)
		}
		if got := ids(r.Get("new")); !slices.Equal(got, []string{"n1"}) {
			t.Errorf("new: %q", got)
		}
		if !slices.Equal(ids(old), was) {
			t.Errorf("a ring changed in a reader's hands: %q, was %q", ids(old), was)
		}
	}
	if r.Get("api") != api {
		t.Error("a ring that the batch did not touch was rebuilt")
	}
	changes := []ringv1fold.OriginEvent{put("cdn", "o4", 1), gone(runtime.OpDelete, "new", "n1")}
	if err := r.ApplyOrigin(t.Context(), changes); err != nil {
		t.Fatal(err)
	}
	if got := ids(r.Get("cdn")); !slices.Equal(got, []string{"o2", "o3", "o4"}) {
		t.Errorf("a weight that is not 0 any more: %q", got)
	}
	if _, there := (*r.current.Load())["new"]; there {
		t.Error("an empty ring stays in the map")
	}
	if got := ids(r.Get("no.such")); got != nil {
		t.Errorf("no such ring: %q", got)
	}
}

func TestLoadGivesBackTheScansError(t *testing.T) {
	broken := errors.New("disk on fire")
	var rows iter.Seq2[ringv1fold.OriginRow, error] = func(yield func(ringv1fold.OriginRow, error) bool) {
		yield(ringv1fold.OriginRow{}, broken)
	}
	if err := NewRings().LoadOrigin(t.Context(), rows); !errors.Is(err, broken) {
		t.Errorf("error %v", err)
	}
}
