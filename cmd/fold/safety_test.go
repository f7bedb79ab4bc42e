package main

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/typedfold/fold/internal/testkit"
)

func TestStatusKeepsTheWarningOfAnEarlierOrLostSafetyCopy(t *testing.T) {
	dir := t.TempDir()
	place := func(suffix, fields string) {
		folder := filepath.Join(dir, "safety-copy"+suffix)
		note := fmt.Appendf(nil, `{"created":%q,%s}`, time.Now().Format(time.RFC3339), fields)
		testkit.Must(t, os.Mkdir(folder, 0o700))
		testkit.Must(t, os.WriteFile(filepath.Join(folder, "safety-copy.json"), note, 0o600))
	}
	status := func() string {
		var text strings.Builder
		printSafetyCopy(&text, storedSafetyCopy(dir), dir)
		return text.String()
	}

	place(".lost", `"further":true,"why_lost":"the disk is low"`)
	holdsAll(t, status(), "later changes", "since the disk is low", dir+"/safety-copy.lost")
	if c := storedSafetyCopy(dir); !c.Further || c.Path != "" {
		t.Errorf("got %+v, want Further and no path", c)
	}

	place("", `"removed":1`)
	place(".old", `"further":true`)
	holdsAll(t, status(), "since the disk is low", dir+"/safety-copy.old", "before the previous recovery, this node")
}
