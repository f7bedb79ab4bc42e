package heal

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/typedfold/fold/internal/testkit"
)

func TestFormatOfTheUsedPermit(t *testing.T) {
	for text, want := range map[string]int64{
		`{"format":1,"from_log":"1","from_revision":"2","to_log":"3","to_revision":"4","server_time":"6"}`:   6,
		`{"from_log":"0","from_revision":"0","to_log":"0","to_revision":"0","issued":"0","server_time":"7"}`: 7,
		`{"server_ti`: 0,
	} {
		dir := t.TempDir()
		testkit.Must(t, os.WriteFile(filepath.Join(dir, "adopt-log.used.json"), []byte(text), 0o600))
		if got := LastObeyed(dir); got != want {
			t.Errorf("%s: got %d, want %d", text, got, want)
		}
	}
}
