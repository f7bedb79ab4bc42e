package schemas

import (
	"fmt"
	"regexp"
	"strings"
	"testing"

	"github.com/typedfold/fold/internal/testkit"
	foldtestv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1"
	ft "github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1/foldtestv1fold"
	jd "github.com/typedfold/fold/internal/testkit/foldtest/gen/judge/v1/judgev1fold"
	"github.com/typedfold/fold/internal/testkit/rig"
	"github.com/typedfold/fold/runtime"
)

func TestPlainKeysAreRejectedWithTheFix(t *testing.T) {
	for key, wants := range map[string][]string{
		"session.my_app.pa1":     {"KEY_NOT_CANONICAL", "as \"my`pp\"", `"my__app"`, `part: {name: "region" enc: ENCODING_VERBATIM}`},
		"session.node_1.pa1":     {"KEY_NOT_CANONICAL", `"node__1"`},
		"session.2024_01_25.pa1": {"KEY_NOT_CANONICAL"},
		"session.user_1f3a.pa1":  {"KEY_NOT_CANONICAL"},
		"session.eu-west.pa1":    {`"eu/2Dwest"`, "keys: KEYS_NATURAL", "ENCODING_VERBATIM"},
		"session.eu.42":          {`"pb42"`, "keys: KEYS_NATURAL", `part: {name: "id" enc: ENCODING_DECIMAL}`},
		"keyonly.eu.etc.my_app":  {"KEY_NOT_CANONICAL", `part: {name: "path" type: KEY_TYPE_STRING enc: ENCODING_ESC}`},
		"session.eu.007":         {"a string with ENCODING_VERBATIM"},
		"keyonly.00.etc.my-app":  {"keys: KEYS_NATURAL"},
		"route.my_app.-":         {"KEY_VALUE_MISMATCH", "as \"my`pp\"", "ENCODING_VERBATIM"},
	} {
		e := runtime.RawEntry{Key: key, Op: runtime.OpPut, Value: []byte("\n\x06my_app")}
		_, rej := ft.ParseSession(e)
		switch key[0] {
		case 'k':
			_, rej = jd.ParseKeyOnly(e)
		case 'r':
			_, rej = ft.ParseRoute(e)
		}
		for _, want := range wants {
			if rej == nil || !strings.Contains(rej.Error(), want) {
				t.Errorf("%s: %v, want %s", key, rej, want)
			}
		}
	}
}

// Every string can be written and read back. Only those whose token looks like a plain name need a header.
func TestWrittenKeysAreNotTakenForPlain(t *testing.T) {
	log := rig.NewLog()
	for region, header := range map[string]bool{
		"my`pp": true, `node\`: true, "my_app": false, "[::1]:80": false, "items[7]": false, `CORP\alice`: false, "^a": false, "`a`": false, "a b`c": false,
	} {
		w, batch, row := ft.NewSessionWriter(log), runtime.NewBatch(log), &foldtestv1.Session{Region: region}
		w.PutIn(batch, &foldtestv1.Session{Region: region, Id: 1})
		if _, err := w.Put(testkit.Context(t), row); err != nil {
			t.Fatal(err)
		}
		if err := batch.Commit(testkit.Context(t)); err != nil {
			t.Fatal(err)
		}
		for id := range int64(2) {
			e, err := log.Entry(testkit.Context(t), ft.SessionKey{Region: region, ID: id}.String())
			if err != nil {
				t.Fatal(err)
			}
			if event, rej := ft.ParseSession(e.Update); rej != nil || event.New.GetRegion() != region || (e.ContentType != "") != header {
				t.Errorf("%q: header %q, %v, %v", region, e.ContentType, event.New, rej)
			}
		}
	}
}

func TestExplicitESCAcceptsStoredPlainKeys(t *testing.T) {
	log, dir, s := rig.NewLog(), t.TempDir(), rig.ItemVersions(t)["fill"]
	log.Set("item.my_app", rig.ItemProto("", 1, "x", 0))
	l := rig.BeginRun(t, rig.Backends[0], dir, log, s, rig.RunOptions{})
	l.CaughtUp()
	if rows := l.Rows(); len(rows) != 0 || l.Fold.Status().RejectedKeys != 1 {
		t.Errorf("rows %v", rows)
	}
	l.End()
	_, rej := s.Parse(runtime.RawEntry{Key: "item.my_app", Op: runtime.OpPut})
	part := regexp.MustCompile(`part: \{.*?\}`).FindString(fmt.Sprint(rej))
	l = rig.BeginRun(t, rig.Backends[0], dir, log, rig.ItemOf(t, "explicit", fmt.Sprintf(rig.ItemTable, "bind: BIND_FILL "+part)), rig.RunOptions{})
	defer l.End()
	if rows := rig.SortedRows(l.Rows()); rows != "my`pp x@1" {
		t.Errorf("with %s: rows %s", part, rows)
	}
}
