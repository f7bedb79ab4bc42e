package permit

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/typedfold/fold/internal/testkit"
)

func TestFormatOfTheUsedPermit(t *testing.T) {
	const (
		obeyed    = `{"format":1,"from_log":"1","from_revision":"2","to_log":"3","to_revision":"4","server_time":"6"}`
		firstLoad = `{"from_log":"0","from_revision":"0","to_log":"3","to_revision":"0","issued":"0","server_time":"7"}`
	)
	for _, c := range []struct {
		text   string
		permit Permit
		want   bool
	}{
		{obeyed, Permit{Log: 3, Issued: 6}, true},
		{obeyed, Permit{Log: 3, Issued: 7}, false},
		{firstLoad, Permit{Log: 3, Issued: 6}, true},
		{firstLoad, Permit{Log: 4, Issued: 6}, false},
		{obeyed[:70], Permit{Log: 3, Issued: 6}, false},
	} {
		dir := t.TempDir()
		testkit.Must(t, os.WriteFile(filepath.Join(dir, "adopt-log.used.json"), []byte(c.text), 0o600))
		if got := c.permit.IsSpent(LastObeyed(dir)); got != c.want {
			t.Errorf("after %s, %+v is spent: %t, want %t", c.text, c.permit, got, c.want)
		}
	}
}
