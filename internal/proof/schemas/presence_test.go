package schemas

import (
	"fmt"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/typedfold/fold/internal/testkit"
	foldtestv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1"
	ft "github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1/foldtestv1fold"
	"github.com/typedfold/fold/internal/testkit/rig"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/store"
)

func TestARowWithoutItsZeroKeyFieldIsServed(t *testing.T) {
	ctx, log := testkit.Context(t), rig.NewLog()
	zero, other := ft.UnsetKey{ID: 0}, ft.UnsetKey{ID: 5}
	value := testkit.Value(proto.Marshal(&foldtestv1.Unset{Text: "x"}))
	log.Set(zero.String(), string(value))

	want := &foldtestv1.Unset{Id: proto.Uint32(0), Text: "x"}
	for _, opts := range [][]runtime.TableOption{nil, {runtime.Resident()}} {
		row, ok, stale := rig.StartCodec(t, log, ft.UnsetDesc, runtime.Options{}, opts...).Row(t, zero)
		if !ok || stale != nil || !proto.Equal(row, want) {
			t.Errorf("got %v, %t, %v; want %v", row, ok, stale, want)
		}
	}

	_, rej := ft.ParseUnset(runtime.RawEntry{Key: other.String(), Value: value, Op: runtime.OpPut})
	if rej == nil || rej.Code != runtime.KeyFieldUnset || rej.Field != "id" {
		t.Errorf("at another key: got %v, want KEY_FIELD_UNSET of id", rej)
	}

	w := ft.NewUnsetWriter(log)
	_, err := w.Mutate(ctx, zero, func(row *foldtestv1.Unset, _ bool) (*foldtestv1.Unset, error) { return row, nil })
	testkit.Must(t, err)
	_, err = w.Put(ctx, &foldtestv1.Unset{Text: "x"})
	rig.WantRejected(t, "Put without the key field", err, runtime.KeyFieldUnset)
}

func TestAZeroKeyFieldThatGetsPresenceStaysInItsIndex(t *testing.T) {
	text := fmt.Sprintf(rig.ItemTable, `index: {name: "by_id" fields: ["n", "id"]}`)
	before := rig.ItemOf(t, "implicit", text)
	labels := strings.NewReplacer("string ", "optional string ", "uint32 ", "optional uint32 ")
	after := rig.ItemOf(t, "optional", labels.Replace(text))

	b, log, dir := rig.Backends[0], rig.NewLog(), t.TempDir()
	for _, id := range []string{"", "a"} {
		log.Set(string(testkit.Value(rig.ItemKey{ID: id}.AppendKey(nil))), rig.ItemProto(id, 1, "x", 0))
	}

	for _, s := range []*rig.ItemSchema{before, after} {
		run := rig.BeginRun(t, b, dir, log, s, rig.RunOptions{})
		run.CaughtUp()
		run.SameAsFresh(b)
		if rows := run.Rows(); len(rows) != 2 {
			t.Errorf("%v has the rows %q, want 2", s, rows)
		}
		run.End()

		files := rig.OpenStore(t, b, dir)
		if entries := rig.Dump(t, files, store.SpaceIndex); len(entries) != 2 {
			t.Errorf("%v has the entries %q, want 2", s, entries)
		}
		testkit.Must(t, files.Close())
	}
}
