package storedir

import (
	"encoding/json"
	"os"
	"path/filepath"
	"reflect"
	"testing"

	"github.com/typedfold/fold/internal/store/layout"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/store"
)

func TestFormatOfTheOrigin(t *testing.T) {
	const want = `{"log":"1","revision":"7","durable":"6","sampled":"5","written":"2","evicted":true,"doubt":"3",` +
		`"mirror":true,"has_rows":true,"transient":true,"stage":"moved"}` + "\n" +
		"266823fe\n" // CRC-32
	o := origin{
		Log: 1, Revision: 7, Durable: 6, Sampled: 5, Written: 2, Evicted: true, Doubt: 3,
		Mirror: true, HasRows: true, Transient: true, Stage: stageMoved,
	}

	dir := t.TempDir()
	path := filepath.Join(dir, "origin")
	testkit.Must(t, NewDir(nil, dir).writeOrigin(o))
	testkit.Released(t, "the file origin", testkit.Value(os.ReadFile(path)), want)
	testkit.Released(t, "the origin's stage", stageMoving, "moving")

	testkit.Must(t, os.WriteFile(path, []byte(want), 0o600))
	if got, _ := NewDir(nil, dir).readOrigin(); got != o {
		t.Errorf("read %+v, want %+v", got, o)
	}
}

func TestFormatOfExpiredInTheOrigin(t *testing.T) {
	const want = `{"log":"1","revision":"0","durable":"0","sampled":"0","written":"0","expired":"gone"}`
	got := testkit.Value(json.Marshal(origin{Log: 1, Expired: layout.ExpiredGone}))
	testkit.Released(t, "the first line of the file origin", got, want)
}

func TestFormatOfTheAdoptionFile(t *testing.T) {
	const want = `{"cursor":"AAAAAAAAAAc=","ops":[{"Key":"TS54","Value":"dg==","Delete":true}]}`
	file := adoptionFile{
		Cursor: kv.CursorAt(7).AppendBytes(nil),
		Ops:    []store.Op{{Key: []byte("M.x"), Value: []byte("v"), Delete: true}},
	}
	testkit.Released(t, "adoption.json", testkit.Value(json.Marshal(file)), want)

	var got adoptionFile
	if err := json.Unmarshal([]byte(want), &got); err != nil || !reflect.DeepEqual(got, file) {
		t.Errorf("read %+v and %v, want %+v", got, err, file)
	}
}
