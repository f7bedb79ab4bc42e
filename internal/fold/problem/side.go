package problem

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/typedfold/fold/internal/fold/task"
	fold "github.com/typedfold/fold/runtime"
)

const sideAlert = "FoldSideFailing"

// Names returns the alerts of a fold's problems, with no text that must stay on the node. A detail follows a colon.
func Names(f *fold.Status, now time.Time) (names []string) {
	for _, p := range Of(f, now) {
		name := p.Alert
		if name == sideAlert {
			part, _, _ := strings.Cut(p.Text, ":")
			name += ": " + part
		}
		names = append(names, name)
	}
	return slices.Compact(names)
}

// ofSide adds what fails in the side buckets. The roster and the exports have alerts of their own.
func (p *problems) ofSide(f *fold.Status) {
	const notJoined = "the node has not joined its fleet: %s"
	joined := f.Fleet != nil && f.Fleet.Error == ""
	for _, s := range f.Side {
		switch {
		case s.Part == task.Roster && !joined: // a member can still fail to remove dead nodes
			p.add("FoldNotInFleet", s.Hint, notJoined, s.Error)
		case s.Part == task.Export:
			p.add("FoldExportOld", s.Hint, "exports fail on this node: %s", s.Error)
		case !p.quotes(s.Error): // a failed download may also be why the watch is down
			p.add(sideAlert, s.Hint, "%s: %s", s.Part, s.Error)
		}
	}
	if m := f.Fleet; m != nil && m.Error != "" && f.WatchUp && !p.has("FoldNotInFleet") {
		p.add("FoldNotInFleet", cmp.Or(m.Hint, "the node keeps trying"), notJoined, m.Error)
	}
	if e := f.Export; e != nil && e.AtRisk && !p.has("FoldExportOld") {
		p.add("FoldExportOld", "look for `export round failed` in the logs of all nodes, and run `fold bucket check "+f.Bucket+"`",
			"an export is overdue, and no node has published one")
	}
}

func (p *problems) has(alert string) bool {
	return slices.ContainsFunc(*p, func(q Problem) bool { return q.Alert == alert })
}

// quotes reports whether a problem has the first line of the error in its text.
func (p *problems) quotes(err string) bool {
	line, _, _ := strings.Cut(err, "\n")
	return slices.ContainsFunc(*p, func(q Problem) bool { return strings.Contains(q.Text, line) })
}
