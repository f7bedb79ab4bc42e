package pebblestore

import (
	"log/slog"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/typedfold/fold/internal/testkit"
)

func TestALimitThatCannotBeReadGivesOneWarning(t *testing.T) {
	unreadable := fstest.MapFS{"proc/self/cgroup": {Data: []byte("0::/pod\n")}}
	for name, c := range map[string]struct {
		memory   *Memory
		warnings int
	}{
		"unreadable":  {&Memory{root: unreadable}, 1},
		"as the hint": {&Memory{root: unreadable, Bytes: 32 << 20}, 0},
		"no cgroup":   {&Memory{root: fstest.MapFS{}}, 0},
	} {
		var text strings.Builder
		log := slog.New(slog.NewTextHandler(&text, nil))
		for _, logger := range []*slog.Logger{nil, log, log} { // a node first inspects its store without a logger
			o := Options{FS: vfs.NewMem(), Memory: c.memory, Logger: logger, BallastBytes: -1}
			testkit.Must(t, testkit.Value(Open("store", o)).Close())
		}
		if got := strings.Count(text.String(), "memory limit can't be read"); got != c.warnings {
			t.Errorf("%s: %d warnings in %q", name, got, text.String())
		}
	}
}
