package layout_test

import (
	"math"
	"os"
	"reflect"
	"testing"
	"time"

	"github.com/typedfold/fold/internal/store/layout"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/store"
)

func TestFormatOfRecords(t *testing.T) {
	checkpoint := layout.Checkpoint{Of: "work", Cursor: 7, Next: []byte("da"), Done: 3, Lenient: true}
	const checkpointText = `{"of":"work","cursor":7,"next":"ZGE=","done":3,"lenient":true}`
	adoption := layout.Adoption{Cursor: kv.CursorAt(7), Head: 19, Report: []byte("{}")}.Ops()

	for _, c := range []struct {
		format     string
		op         store.Op
		key, value string
	}{
		{"a rejection", layout.RejectionOp("a.b", []byte("why")), "ra\x00b", "why"},
		{"a last good record", layout.AcceptedOp("a.b", []byte("record")), "aa\x00b", "record"},
		{
			"a withheld record", layout.WithholdOp("a.b", 258, []byte("record")),
			"wa\x00b", "\x00\x00\x00\x00\x00\x00\x01\x02" + "record",
		},
		{
			"the erasing mark", layout.ErasingOp([]string{"a.*", "b.>"}),
			"M.index.(erasing).0000000000000000", "a.* b.>",
		},
		{
			"a check's checkpoint", checkpoint.Op(layout.CheckCheckpoint("t.Row")),
			"M.index.t.Row.0000000000000001", checkpointText,
		},
		{
			"a build's checkpoint", checkpoint.Op(layout.BuildCheckpoint("t.Row")),
			"M.index.t.Row.0000000000000002", checkpointText,
		},
		{"the adoption mark", adoption[2], "M.index.(adopted).0000000000000000", "{}"},
		{"the end of the first load", adoption[5], "M.loading", "19"},
	} {
		testkit.Released(t, "the key of "+c.format, c.op.Key, c.key)
		testkit.Released(t, c.format, c.op.Value, c.value)
	}

	s := storeWith(t, kv.CursorAt(7), map[string]string{"index.t.Row.0000000000000001": checkpointText})
	got, err := layout.ReadCheckpoint(s, layout.CheckCheckpoint("t.Row"), "work")
	if err != nil || !reflect.DeepEqual(got, checkpoint) {
		t.Errorf("read %+v and %v, want %+v", got, err, checkpoint)
	}
}

func TestFormatOfFileNames(t *testing.T) {
	for want, name := range map[string]string{
		"journal":         layout.JournalFolder,
		"adopt-log.json":  layout.PermitFile,
		"origin":          layout.OriginFile,
		"damage-found":    layout.DamageFile,
		"starting":        layout.StartingFile,
		"render":          layout.RenderFile,
		"mirror.json":     layout.MirrorFile,
		"lacks-rows.json": layout.LackFile,
		"ballast":         layout.BallastFile,
		"fold.sock":       layout.SocketFile,
		"artifacts":       layout.ArtifactsFolder,
		"adoption.json":   layout.AdoptionFile,
		"download":        layout.DownloadFolder,
		"progress.json":   layout.ProgressFile,
		"damaged-store":   layout.AsideFolder,
		"safety-copy":     layout.SafetyFolder,
		"overlap-":        layout.OverlapPrefix,
		"overlap-removed": layout.RemovedFolder,
		"overlap.lock":    layout.OverlapLock,
		"in-use.lock":     layout.InUseLock,
	} {
		testkit.Released(t, "a store's directory", name, want)
	}
}

func TestFormatOfTheFloor(t *testing.T) {
	floor := kv.Floor{Life: time.Second, Bytes: 4096, Messages: math.MaxInt64}
	const record = "1000000000 4096 9223372036854775807"
	testkit.Released(t, "the record floor", layout.FloorRecord(floor), record)

	for text, want := range map[string]kv.Floor{record: floor, "1000000000 4096": {}} {
		facts := testkit.Value(layout.FactsOf(storeWith(t, kv.CursorAt(7), map[string]string{"floor": text})))
		if facts.Log.Floor != want {
			t.Errorf("read %q as %+v, want %+v", text, facts.Log.Floor, want)
		}
	}
}

func TestFormatOfTheWatermark(t *testing.T) {
	s := storeWith(t, kv.Cursor{}, nil)
	saved := kv.Watermark{Revision: 7, UnixNano: 2000}
	layout.SaveWatermark(s, 1000, saved)

	path := store.SidePath(s.Info().Path, "watermark")
	testkit.Released(t, "the file watermark", testkit.Value(os.ReadFile(path)), "1000 7 2000\n")
	for created, want := range map[int64]kv.Watermark{1000: saved, 1001: {}} {
		if got := layout.LastWatermark(s, created); got != want {
			t.Errorf("for a log created at %d: got %+v, want %+v", created, got, want)
		}
	}
}

func TestFormatOfTheConsumerAndEmptyFiles(t *testing.T) {
	s := storeWith(t, kv.Cursor{}, nil)
	layout.SaveConsumer(s, "name")
	layout.SaveEmpty(s, nil, true)

	path := store.SidePath(s.Info().Path, "consumer")
	want := "name\n" + testkit.Value(os.Hostname()) + ":" + path
	testkit.Released(t, "the file consumer", testkit.Value(os.ReadFile(path)), want)
	testkit.Released(t, "the file consumer", layout.LastConsumer(s), "name")
	testkit.Released(t, "the file empty", testkit.Value(os.ReadFile(store.SidePath(s.Info().Path, "empty"))), "")
}
