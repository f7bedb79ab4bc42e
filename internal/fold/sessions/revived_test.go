package sessions

import (
	"testing"

	"github.com/typedfold/fold/internal/kv/trim"
)

type logOfRun struct {
	trim.Log
	run string
}

func (logOfRun) Revives() bool       { return true }
func (l logOfRun) ServerRun() string { return l.run }

func TestReconnectToTheSameServerRevivesNothing(t *testing.T) {
	for runs, want := range map[[2]string]bool{{"a", "a"}: false, {"a", "b"}: true, {"", ""}: true} {
		var r revivals
		r.noteNewWatch(logOfRun{run: runs[0]})
		r.possible.Store(true)
		r.noteNewWatch(logOfRun{run: runs[1]})
		if got := r.suspected.Load(); got != want {
			t.Errorf("runs %q: a listing is due: %v, want %v", runs, got, want)
		}
	}
}
