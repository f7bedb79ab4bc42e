package progress_test

import (
	"encoding/json"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/typedfold/fold/internal/store/progress"
	"github.com/typedfold/fold/internal/testkit"
)

// The fold command of one release reads the file that a node of another has written.
func TestFormatOfTheFile(t *testing.T) {
	const want = `{"work":"checking","percent":40,"left_ns":1000000000}`
	state := progress.State{Work: "checking", Percent: 40, Left: time.Second}
	testkit.Released(t, "progress.json", testkit.Value(json.Marshal(state)), want)

	dir := t.TempDir()
	testkit.Must(t, os.WriteFile(filepath.Join(dir, "progress.json"), []byte(want), 0o600))
	if got := progress.Read(dir); got == nil || *got != state {
		t.Errorf("read %+v, want %+v", got, state)
	}
}
