package projections

import (
	"errors"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/encoding/protowire"

	"github.com/typedfold/fold/internal/follow/condition"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/runtime"
)

const (
	deposit = `{"account":"a","move":{"cents":100}}`
	fee     = `{"account":"a","fee":{"cents":-80}}`
	debt    = `{"account":"a","move":{"cents":-500}}`
	large   = `{"account":"a","move":{"cents":100000}}`
)

var (
	withFee   = []string{"/*event*/", "Move fee = 4;"}
	validated = []string{"/*table*/", "validate: true"}
	noDebts   = []string{"/*table*/", "validate: true", "/*rule*/", "[(rule) = true]"}
	small     = []string{"/*table*/", "max_value_bytes: 6"}
	noRepair  runtime.RepairOptions
)

// pair is two releases, and a record that the later one writes between two deposits.
type pair struct {
	earlier, later []string
	record         string
	want           string // how the later release's rows begin
	unknown        bool   // the earlier release does not know the event
	losesRow       bool   // the later release can't read the earlier one's row
	same           bool   // the upgrade needs no rebuild
	// visible is true if a store without an origin shows the need for a rebuild too.
	visible bool
}

var pairs = map[string]pair{
	"an event":                      {later: withFee, record: fee, want: "a=120 ", unknown: true, visible: true},
	"an event that is not yet used": {later: withFee, record: deposit, want: "a=300 ", same: true},
	"an event that apply writes on": {later: withFee, record: `{"account":"busy","fee":{"cents":7}}`, want: "a=200 ", unknown: true},
	"a nested event": {
		later: []string{"/*card*/", "Move refund = 2;"}, record: `{"account":"a","card":{"refund":{"cents":5}}}`, want: "a=205 ", unknown: true,
	},
	"an enum value": {
		later: []string{"/*kind*/", "BONUS = 1;"}, record: `{"account":"a","move":{"cents":5,"kind":"BONUS"}}`, want: "a=205 ", unknown: true,
	},
	"a field of an event": {later: []string{"/*move*/", "int32 tip = 3;"}, record: `{"account":"a","move":{"cents":5,"tip":1}}`, want: "a=206 "},
	"a field of a row":    {later: []string{"/*account*/", "string note = 3;"}, record: deposit, want: "a=300 ", same: true},
	"an index": {
		earlier: validated, later: []string{"/*table*/", `validate: true index: {name: "both" fields: ["cents", "id"]}`},
		record: deposit, want: "a=300 ", same: true,
	},
	"another codec":   {later: []string{"/*table*/", "value: CODEC_JSON"}, record: deposit, want: "a=300 ", losesRow: true, visible: true},
	"a second codec":  {later: []string{"/*table*/", "value: CODEC_PROTOJSON also_read: CODEC_PROTO"}, record: deposit, want: "a=300 ", visible: true},
	"a higher limit":  {earlier: small, record: large, want: "a=100200 ", visible: true},
	"a lower limit":   {later: small, record: large, want: "a=200 ", losesRow: true, visible: true},
	"validation":      {later: noDebts, record: debt, want: "a=200 ", losesRow: true, visible: true},
	"a rule is eased": {earlier: noDebts, later: validated, record: debt, want: "a=-300 "},
}

func eachCodec(t *testing.T, f func(w *world, codec string)) {
	for _, codec := range []string{"CODEC_PROTO", "CODEC_PROTOJSON"} {
		t.Run(codec, func(t *testing.T) { inWorld(t, func(w *world) { f(w, codec) }) })
	}
}

func eachPair(t *testing.T, f func(w *world, p pair, earlier, later *release)) {
	for name, p := range pairs {
		t.Run(name, func(t *testing.T) {
			eachCodec(t, func(w *world, codec string) {
				earlier, later := w.release(codec, p.earlier...), w.release(codec, p.later...)
				w.write(later, deposit, p.record, deposit)
				if !p.visible { // in a store without an origin, this alone would start a rebuild
					w.land(w.tail(), "", []byte{0xff})
				}
				f(w, p, earlier, later)
			})
		})
	}
}

// newBank runs a new node. It returns its directory, what it has served, and the options that restore its artifact.
func (w *world) newBank(r *release) (dir, served string, restore runtime.RepairOptions) {
	dir, source := w.TempDir(), w.source()
	b := w.startBank(r, dir, noRepair)
	testkit.Check(b.WaitHydrated(w.ctx))
	testkit.Value(b.Export(w.ctx, filepath.Join(source.Dir, "artifact")))
	return dir, b.finish(), runtime.RepairOptions{Source: source, Mode: runtime.RepairRestore}
}

func (b bank) wantRows(what, want string) {
	b.w.Helper()
	if got := b.finish(); got != want {
		b.w.Errorf("%s:\n got %s\nwant %s", what, got, want)
	}
}

func (b bank) wantRefusal(what string) {
	b.w.Helper()
	err := b.WaitHydrated(b.w.ctx)
	if !errors.As(b.Err(), new(*runtime.RebuildError)) || b.Status().Barred(condition.Ready) == nil {
		b.w.Errorf("%s: %v; want a node that can't rebuild and is not ready", what, err)
	}
	testkit.Check(b.Close())
}

func TestSameReleaseSameRows(t *testing.T) {
	eachPair(t, func(w *world, p pair, earlier, later *release) {
		dir, before, fromEarlier := w.newBank(earlier)
		_, after, fromLater := w.newBank(later)
		if !strings.HasPrefix(after, p.want) || !strings.HasSuffix(after, "<nil>") || strings.HasSuffix(before, "<nil>") == p.unknown {
			w.Errorf("new nodes serve\n%s\n%s", before, after)
		}
		step := func(what string, r *release, repair runtime.RepairOptions, want string) (rebuilt bool) {
			b := w.startBank(r, dir, repair)
			b.wantRows(what, want)
			return b.Status().Repair != nil
		}
		if step("restarted", earlier, noRepair, before) {
			w.Error("a restart rebuilds")
		}

		w.call = func() error { return errFault }
		offline := w.startBank(later, dir, noRepair)
		time.Sleep(time.Minute)
		if bar := offline.Status().Barred(condition.Ready); (bar != nil) != (p.unknown || p.losesRow) {
			w.Errorf("upgraded without the stream, readiness is barred by %v", bar)
		}
		testkit.Check(offline.Close())
		w.call = func() error { return nil }

		if rebuilt := step("upgraded", later, noRepair, after); rebuilt == p.same {
			w.Errorf("the upgrade has rebuilt: %v", rebuilt)
		}
		if step("upgraded and restarted", later, noRepair, after) {
			w.Error("a restart rebuilds again")
		}
		step("rolled back", earlier, noRepair, before)
		step("upgraded with an earlier artifact", later, fromEarlier, after)
		step("rolled back with a later artifact", earlier, fromLater, before)
		if p.visible {
			w.forgetOrigin(dir)
			step("upgraded together with fold", later, noRepair, after)
		}
	})
}

func TestAnotherReleaseOnATrimmedStream(t *testing.T) {
	eachPair(t, func(w *world, p pair, earlier, later *release) {
		dir, before, fromEarlier := w.newBank(earlier)
		_, after, fromLater := w.newBank(later)
		w.first = w.tail()
		w.startBank(earlier, w.TempDir(), fromEarlier).wantRows("restored", before)
		if !p.unknown && !p.losesRow {
			w.startBank(later, dir, noRepair).wantRows("upgraded", before)
			w.startBank(later, w.TempDir(), fromEarlier).wantRows("restored from an earlier artifact", before)
			return
		}
		if p.visible {
			w.forgetOrigin(dir)
		}
		w.startBank(later, w.TempDir(), fromEarlier).wantRefusal("restored from an earlier artifact")
		w.startBank(later, dir, noRepair).wantRefusal("upgraded")
		w.startBank(later, dir, noRepair).wantRefusal("upgraded and restarted")
		w.startBank(earlier, dir, noRepair).wantRows("rolled back", before)
		w.startBank(later, dir, fromLater).wantRows("upgraded with an artifact of its release", after)
	})
}

func TestAWiderFieldOfARecordRebuilds(t *testing.T) {
	eachCodec(t, func(w *world, codec string) {
		later := w.release(codec, "int32 cents", "int64 cents")
		w.write(later, `{"account":"a","move":{"cents":5000000000}}`)
		dir, _, _ := w.newBank(w.release(codec))
		if got := w.startBank(later, dir, noRepair).finish(); !strings.HasPrefix(got, "a=5000000000 ") {
			w.Error(got)
		}
	})
}

func TestAnUnknownEventEndsDecisionsUnlessItIsReserved(t *testing.T) {
	eachCodec(t, func(w *world, codec string) {
		earlier, dir := w.release(codec), w.TempDir()
		b, record := w.startBank(earlier, dir, noRepair), parse(earlier.records.Message.Descriptor(), deposit)
		testkit.Check(b.decide(record))
		w.write(w.release(codec, withFee...), fee) // the node learns of it when its append misses
		if err := b.decide(record); !errors.Is(err, runtime.ErrUnknownEvent) || w.tail() != 2 || !strings.Contains(b.Status().UnknownEvent, "record 1 ") {
			w.Errorf("Decide: %v, with %d records; status %q", err, w.tail(), b.Status().UnknownEvent)
		}
		testkit.Check(b.Close())
		w.first = w.tail()
		testkit.Check(w.startBank(w.release(codec, "/*entry*/", `reserved 4; reserved "fee";`), dir, noRepair).decide(record))
	})
}

func TestAFieldWithAnotherWireTypeIsAnUnknownEvent(t *testing.T) {
	for field, edit := range map[string][]string{
		"bank.Move.cents": {"int32 cents", "sfixed64 cents"},
		"bank.Entry.move": {"Move move = 2", "int32 move = 2"},
	} {
		inWorld(t, func(w *world) {
			earlier, later := w.release("CODEC_PROTO"), w.release("CODEC_PROTO", edit...)
			w.write(earlier, deposit, `{"account":"busy","move":{"cents":7}}`)
			dir, before, _ := w.newBank(earlier)
			for _, step := range []string{"upgraded", "restarted"} {
				b := w.startBank(later, dir, noRepair)
				err, want := b.decide(), "in record 0, field "+field+" has changed its type"
				if !errors.Is(err, runtime.ErrUnknownEvent) || !strings.Contains(err.Error(), want) || !strings.Contains(runtime.Hint(err), "new name and number") {
					w.Errorf("%s, %s: Decide: %v; hint %q", field, step, err, runtime.Hint(err))
				}
				if s := b.Status(); !strings.Contains(s.UnknownEvent, want) || step == "restarted" && s.Repair != nil {
					w.Errorf("%s, %s: the status has %q, and the rebuild %v", field, step, s.UnknownEvent, s.Repair)
				}
				b.finish()
			}
			w.startBank(earlier, dir, noRepair).wantRows("rolled back", before)
		})
	}
}

func TestRecordsOfBothTypesEndDecisionsUnlessTheFieldIsReserved(t *testing.T) {
	inWorld(t, func(w *world) {
		earlier, later, dir := w.release("CODEC_PROTO"), w.release("CODEC_PROTO", "int32 cents", "sfixed64 cents"), w.TempDir()
		w.write(earlier, deposit)
		w.write(later, deposit)
		for _, r := range []*release{earlier, later} {
			if got := w.startBank(r, dir, noRepair).finish(); !strings.Contains(got, "has changed its type") {
				w.Error(got)
			}
		}
		testkit.Check(w.startBank(w.release("CODEC_PROTO", "int32 cents = 1;", "reserved 1;"), dir, noRepair).decide())
	})
}

func TestDecideAppendsNoUnknownEvent(t *testing.T) {
	inWorld(t, func(w *world) {
		r := w.release("CODEC_PROTO")
		b, record := w.startBank(r, w.TempDir(), noRepair), parse(r.records.Message.Descriptor(), "{}")
		record.SetUnknown(protowire.AppendBytes(protowire.AppendTag(nil, 4, protowire.BytesType), nil))
		if err := b.decide(record); !errors.Is(err, runtime.ErrUnknownEvent) || w.tail() != 0 {
			w.Errorf("Decide: %v, with %d records", err, w.tail())
		}
		testkit.Check(b.decide(parse(record.Descriptor(), deposit)))
	})
}

func TestAProjectionRefusesAJournal(t *testing.T) {
	inWorld(t, func(w *world) {
		o := options("1", 0)
		o.Journal = runtime.JournalOptions{MaxAge: time.Hour, MaxBytes: 1 << 20}
		if _, err := w.project(w.open(w.TempDir()), applyOf("1"), o); err == nil || !strings.Contains(err.Error(), "Journal does not apply") {
			w.Errorf("got %v", err)
		}
	})
}
