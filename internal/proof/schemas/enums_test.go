package schemas

import (
	"fmt"
	"strings"
	"testing"

	"github.com/typedfold/fold/internal/testkit"
	codecv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/codec/v1"
	cd "github.com/typedfold/fold/internal/testkit/foldtest/gen/codec/v1/codecv1fold"
	"github.com/typedfold/fold/internal/testkit/rig"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/store"
)

func TestUnknownEnumNameIsNotOverwritten(t *testing.T) {
	const value = `{"id":7,"rich":{"modes":["MODE_ON","BANNED"]}}`
	log := rig.NewLog()
	f, w, k := rig.StartCodec(t, log, cd.SharedDesc, runtime.Options{}), cd.NewSharedWriter(log), cd.SharedKey{ID: "a"}
	log.Set("shared.a", value)
	row, ok, _ := f.Row(t, k)
	if modes := row.GetRich().GetModes(); !ok || row.Id != "a" || len(modes) != 2 || codecv1.Mode_name[int32(modes[1])] != "" {
		t.Fatalf("read %v, %v", row, ok)
	}
	_, err := w.Put(testkit.Context(t), row)
	if rej := rig.WantRejected(t, "Put of the row", err, runtime.ValueDecode); rej.Field != "rich.modes[1]" {
		t.Errorf("the error names %q: %v", rej.Field, err)
	}
	rig.WantMessage(t, log, "shared.a", value, "")
}

// An index has an unknown name under a number, so it is rebuilt when the name is read in another way.
func TestIndexFollowsEnumNames(t *testing.T) {
	withValues := func(values string) *rig.ItemSchema {
		text := fmt.Sprintf(rig.ItemTable, `value: CODEC_JSON index: {name: "by_state" fields: "state"}`)
		return rig.ItemOf(t, values, strings.Replace(text, "string text", "enum State { "+values+" } State state = 4; string text", 1))
	}
	b, log, dir := rig.Backends[0], rig.NewLog(), t.TempDir()
	log.Set("item.a", `{"id":"a","state":"BANNED"}`)
	rebuilds := func(s *rig.ItemSchema) (rebuilt bool) {
		l := rig.BeginRun(t, b, dir, log, s, rig.RunOptions{Events: runtime.Events{Rebuild: func(p runtime.RebuildProgress) { rebuilt = rebuilt || p.Total > 0 }}})
		l.CaughtUp()
		l.SameAsFresh(b)
		l.End()
		return rebuilt
	}
	rebuilds(withValues("ACTIVE = 0;"))
	if rebuilds(withValues("ACTIVE = 0; PAUSED = 1;")) {
		t.Error("a name that no value has causes a rebuild")
	}
	last := withValues("ACTIVE = 0; PAUSED = 1; BANNED = 2;")
	if !rebuilds(last) {
		t.Error("a name that a value has causes no rebuild")
	}

	// The versions that read an unknown name as unset wrote no such line.
	s := rig.OpenStore(t, b, dir)
	older := strings.Replace(last.Table.FieldRecord(), "value (unknown-enum-names) NUMBERED: 1\n", "", 1)
	if err := s.Apply(testkit.Context(t), &store.Batch{Ops: []store.Op{{Key: store.MetaKey("fields.item.v1.Item"), Value: []byte(older)}}}, s.Cursor()); err != nil {
		t.Fatal(err)
	}
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
	if first, second := rebuilds(last), rebuilds(last); !first || second {
		t.Errorf("an older version's store is rebuilt at the first start: %v, at the second: %v", first, second)
	}
}

func TestUnknownEnumNamesAreCounted(t *testing.T) {
	log := rig.NewLog()
	log.Set("anybinary.a", `{"id":"a","rich":{"mode":"BANNED","modes":["GONE"]}}`)
	log.Set("anybinary.b", `{"id":"b","rich":{"children":{"1":{"modes":["MODE_ON","GONE"]}}}}`)
	log.Set("anybinary.c", `{"id":"c","rich":{"mode":9,"theirs":"BANNED"}}`)
	log.Set("anybinary.d", `{"id":"other","rich":{"mode":"BANNED"}}`)
	for _, opts := range [][]runtime.TableOption{nil, {runtime.Resident()}} {
		f := rig.StartCodec(t, log, cd.AnyBinaryDesc, runtime.Options{}, opts...)
		f.Row(t, cd.AnyBinaryKey{ID: "a"}) // reads don't count
		if err := f.Fold.Close(); err != nil {
			t.Fatal(err)
		}
		if s := f.Fold.Status().Tables[0]; s.UnknownEnumNames != 2 || s.Rejections != 1 {
			t.Errorf("%+v", s)
		}
	}
}
