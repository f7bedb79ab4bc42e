package fold_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/typedfold/fold/internal/testkit"
	codecv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/codec/v1"
	cd "github.com/typedfold/fold/internal/testkit/foldtest/gen/codec/v1/codecv1fold"
	fold "github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/store"
)

func TestUnknownEnumNameIsNotOverwritten(t *testing.T) {
	const value = `{"id":7,"rich":{"modes":["MODE_ON","BANNED"]}}`
	log := newLog()
	f, w, k := startCodec(t, log, cd.SharedDesc, fold.Options{}), cd.NewSharedWriter(log), cd.SharedKey{ID: "a"}
	log.Set("shared.a", value)
	row, ok, _ := f.row(t, k)
	if modes := row.GetRich().GetModes(); !ok || row.Id != "a" || len(modes) != 2 || codecv1.Mode_name[int32(modes[1])] != "" {
		t.Fatalf("read %v, %v", row, ok)
	}
	_, err := w.Put(testkit.Context(t), row)
	if rej := wantRejected(t, "Put of the row", err, fold.ValueDecode); rej.Field != "rich.modes[1]" {
		t.Errorf("the error names %q: %v", rej.Field, err)
	}
	wantMessage(t, log, "shared.a", value, "")
}

// An index has an unknown name under a number, so it is rebuilt when the name is read in another way.
func TestIndexFollowsEnumNames(t *testing.T) {
	withValues := func(values string) *itemSchema {
		text := fmt.Sprintf(itemTable, `value: CODEC_JSON index: {name: "by_state" fields: "state"}`)
		return itemOf(t, values, strings.Replace(text, "string text", "enum State { "+values+" } State state = 4; string text", 1))
	}
	b, log, dir := backends[0], newLog(), t.TempDir()
	log.Set("item.a", `{"id":"a","state":"BANNED"}`)
	rebuilds := func(s *itemSchema) (rebuilt bool) {
		l := begin(t, b, dir, log, s, runOptions{events: fold.Events{Rebuild: func(p fold.RebuildProgress) { rebuilt = rebuilt || p.Total > 0 }}})
		l.caughtUp()
		l.sameAsFresh(b)
		l.end()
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
	s := openStore(t, b, dir)
	older := strings.Replace(last.table.FieldRecord(), "value (unknown-enum-names) NUMBERED: 1\n", "", 1)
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
