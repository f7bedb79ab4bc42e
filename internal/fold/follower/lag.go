package follower

import (
	"slices"
	"time"
)

const (
	lagResolution = time.Second
	lagSteps      = 16
)

// lag records when revisions that are not applied yet became known. It uses the local clock only.
type lag struct{ marks []lagMark }

// lagMark says that the log had reached rev at a time.
type lagMark struct {
	rev uint64
	at  time.Time
}

// since returns when the oldest revision after applied became known, or zero if applied has reached head.
func (l *lag) since(applied, head uint64, now func() time.Time) time.Time {
	l.marks = slices.DeleteFunc(l.marks, func(m lagMark) bool { return min(m.rev, head) <= applied })
	if head <= applied {
		return time.Time{}
	}
	if n := len(l.marks); n == 0 || head > l.marks[n-1].rev {
		l.add(lagMark{head, now()})
	}
	return l.marks[0].at
}

func (l *lag) add(m lagMark) {
	// The resolution gets coarser as the lag grows, so the number of marks is logarithmic in it.
	if n := len(l.marks); n > 0 && m.at.Sub(l.marks[n-1].at) < max(lagResolution, m.at.Sub(l.marks[0].at)/lagSteps) {
		l.marks[n-1].rev = m.rev
		return
	}
	l.marks = append(l.marks, m)
}
