package census

import (
	"encoding/hex"
	"path/filepath"
	"slices"
	"testing"

	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/store"
	"github.com/typedfold/fold/runtime/store/logstore"
)

// markerStore is a store with a Recorder.
type markerStore struct {
	store.Store
	t        *testing.T
	recorder Recorder
}

func newMarkerStore(t *testing.T) *markerStore {
	s := testkit.Value(logstore.Open(filepath.Join(t.TempDir(), "log"), logstore.Options{Durability: logstore.None}))
	t.Cleanup(func() { _ = s.Close() })
	return &markerStore{Store: s, t: t}
}

func (s *markerStore) commit(ops []store.Op, err error) {
	s.t.Helper()
	testkit.Must(s.t, err)
	testkit.Must(s.t, s.Apply(s.t.Context(), &store.Batch{Ops: ops}, kv.CursorAt(1)))
}

// record commits one marker for each revision from first to last.
func (s *markerStore) record(first, last uint64) {
	s.t.Helper()
	var markers []Marker
	for revision := first; revision <= last; revision++ {
		markers = append(markers, Marker{1, revision, 7})
	}
	s.commit(s.recorder.AppendOps(s.t.Context(), nil, s, markers))
}

func (s *markerStore) want(markers ...Marker) {
	s.t.Helper()
	if got := testkit.Value(ReadApplied(s.t.Context(), s)); !slices.Equal(got, markers) {
		s.t.Errorf("the store has %d markers, which begin with %v; want %v", len(got), got[:min(len(got), 5)], markers)
	}
}

func TestFormatOfAppliedMarkers(t *testing.T) {
	s := newMarkerStore(t)
	markers := []Marker{{1, 2, 3}, {4, 5, 6}}
	ops := testkit.Value(s.recorder.AppendOps(t.Context(), nil, s, markers))

	const wantKey = "M.census.\x00\x00\x00\x00\x00\x00\x00\x05"
	const want = "0000000000000001" + "0000000000000002" + "0000000000000003" +
		"0000000000000004" + "0000000000000005" + "0000000000000006"
	if len(ops) != 1 || string(ops[0].Key) != wantKey || hex.EncodeToString(ops[0].Value) != want {
		t.Fatalf("the ops are %+v, want one that sets %q to %s", ops, wantKey, want)
	}
	s.commit(ops, nil)
	s.want(markers...)

	ops[0].Value = ops[0].Value[1:]
	s.commit(ops, nil)
	s.want(Marker{Key: unrecorded, Revision: 5})
}

func TestForgetKeepsTheMarkersFromTheBaselineToTheCursor(t *testing.T) {
	s := newMarkerStore(t)
	s.record(2, 3)
	s.record(4, 5)
	s.record(6, 6)
	s.record(9, 9)
	s.commit(AppendForget(t.Context(), nil, s, 3, 6))
	s.want(Marker{1, 4, 7}, Marker{1, 5, 7}, Marker{1, 6, 7})
}

func TestRecordedMarkersAreBoundedAcrossARestart(t *testing.T) {
	s := newMarkerStore(t)
	s.record(1, maxApplied-1)
	s.recorder = Recorder{}
	s.record(maxApplied, maxApplied)
	s.record(maxApplied+1, maxApplied+1)
	s.record(maxApplied+2, maxApplied+2)
	s.want(Marker{Key: unrecorded, Revision: maxApplied + 1}, Marker{1, maxApplied + 2, 7})
}
