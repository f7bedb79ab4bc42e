package repair

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/typedfold/fold/internal/testkit"
)

func TestFormatOfThePermitFile(t *testing.T) {
	const want = `{"format":1,"from_log":"1","from_revision":"2","to_log":"3","to_revision":"4","issued":"5"}` + "\n"
	permit := Permit{FromLog: 1, FromRevision: 2, ToLog: 3, ToRevision: 4, Issued: 5}

	dir := t.TempDir()
	path := filepath.Join(dir, "adopt-log.json")
	testkit.Must(t, permit.Write(dir))
	testkit.Released(t, "adopt-log.json", testkit.Value(os.ReadFile(path)), want)

	testkit.Must(t, os.WriteFile(path, []byte(want), 0o600))
	if got, err := ReadPermit(dir); got != permit || err != nil {
		t.Errorf("read %+v and %v, want %+v", got, err, permit)
	}
}

func TestFormatOfAPermitsServerTime(t *testing.T) {
	const want = `{"format":1,"from_log":"1","from_revision":"2","to_log":"3","to_revision":"4","issued":"5",` +
		`"server_time":"6"}` + "\n"
	permit := Permit{FromLog: 1, FromRevision: 2, ToLog: 3, ToRevision: 4, Issued: 5, ServerTime: 6}

	dir := t.TempDir()
	testkit.Must(t, permit.Write(dir))
	testkit.Released(t, "adopt-log.json", testkit.Value(os.ReadFile(PermitPath(dir))), want)
	if got, err := ReadPermit(dir); got != permit || err != nil {
		t.Errorf("read %+v and %v, want %+v", got, err, permit)
	}
}

func TestFormatOfAPermitsEvictedRows(t *testing.T) {
	const want = `{"format":1,"from_log":"1","from_revision":"2","to_log":"3","to_revision":"4","issued":"5",` +
		`"kept_to":"6","whole":{"first":"7","until":"8"}}` + "\n"
	permit := Permit{FromLog: 1, FromRevision: 2, ToLog: 3, ToRevision: 4, Issued: 5, KeptTo: 6, Whole: Whole{7, 8}}

	dir := t.TempDir()
	testkit.Must(t, permit.Write(dir))
	testkit.Released(t, "adopt-log.json", testkit.Value(os.ReadFile(PermitPath(dir))), want)
	if got, err := ReadPermit(dir); got != permit || err != nil {
		t.Errorf("read %+v and %v, want %+v", got, err, permit)
	}
}
