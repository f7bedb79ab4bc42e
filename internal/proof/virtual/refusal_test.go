package virtual

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/typedfold/fold/internal/testkit"
	ft "github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1/foldtestv1fold"
	"github.com/typedfold/fold/runtime/repair"
)

// refusal returns nil if the node had to stop with err. The steady node never has to, and the visitor only where values age out:
// it found an artifact at its start, and before it reached the server the log lost a later write, even by supersession. It can't
// determine what is missing, so it stops until an operator provides a newer artifact (docs/adr/following.md).
// The check uses what was written, not what the fold reports.
func (s *story) refusal(n *node, err error) error {
	var e *repair.RestoreRefusedError
	if n != s.visitor || !s.history.evicts || !errors.As(err, &e) {
		return fmt.Errorf("stopped: %w", err)
	}
	no, when := e.Refused, n.f.Status().Since
	at := no.Cursor.Revision()
	if !s.history.mayBegin(no.First, no.Last, when) {
		return fmt.Errorf("the log can't have begun at revision %d: %w", no.First, err)
	}
	if at != 0 && !s.expired(at, no.First, when) {
		return fmt.Errorf("cursor %d was good: %w", at, err)
	}
	if len(e.Candidates) != len(s.kept) {
		return fmt.Errorf("there were the artifacts %v: %w", s.kept, err)
	}
	for _, c := range e.Candidates {
		cursor, there := s.kept[c.ID]
		switch {
		case !there || c.Cursor.Revision() != cursor:
			return fmt.Errorf("there were the artifacts %v: %w", s.kept, err)
		case cursor > at && cursor+1 >= no.First:
			return fmt.Errorf("artifact %s was good: %w", c.ID, err)
		}
	}
	return nil
}

// expired reports whether a cold start can't resume from a cursor. Where values only age out, it can if the cursor is younger
// than half the age limit, whatever happened to later writes. A cursor has its message's time
// in whole milliseconds.
func (s *story) expired(at, first uint64, when time.Time) bool {
	w, ok := s.history.at(at)
	young := ok && !s.history.markers && when.Sub(w.sent.Truncate(time.Millisecond)) <= maxAge/2
	return at+1 < first && !young
}

// TestArtifactThatCameTooEarly: a visitor starts while disconnected, with a current artifact. By the time it connects, each write
// after the artifact has been superseded. A young artifact is still usable, and a recent cursor needs none.
// If both are old, the visitor stops and keeps its rows, and a restart with the next artifact repairs it.
func TestArtifactThatCameTooEarly(t *testing.T) {
	for _, c := range []struct {
		name    string
		away    time.Duration // 0 is a visitor that was never there
		refused int
	}{
		{"no cursor", 0, 0},
		{"an old cursor", maxAge * 3 / 4, 1},
		{"a young cursor", maxAge / 4, 0},
	} {
		for backend := range stores {
			t.Run(c.name+"/"+backend, func(t *testing.T) {
				dir := t.TempDir()
				bubble(t, func(t *testing.T) {
					s := &story{t: t, seed: 1, r: testkit.Rand(t, 1, 0), backend: backend, kind: "ages", dir: dir, counts: map[string]int{}}
					s.set()
					defer s.clear()
					s.start(s.steady)
					testkit.Must(t, s.steady.f.WaitHydrated(testkit.Within(t, bound)))
					s.rewrite()
					held := uint64(0)
					if c.away > 0 {
						s.start(s.visitor)
						s.caughtUp(s.visitor)
						held = s.visitor.f.Cursor().Revision()
						s.stop(s.visitor)
						time.Sleep(c.away) // of the bubble's time, as all are here: values age meanwhile
					}
					s.visitor.client.line.cut()
					s.start(s.visitor)
					s.rewrite()
					s.visitor.client.line.restore()
					if c.refused > 0 {
						s.checkStopped(held)
					}
					s.caughtUp(s.visitor)
					if s.counts["refused"] != c.refused {
						t.Errorf("refused %d times, want %d", s.counts["refused"], c.refused)
					}
					s.end()
				})
			})
		}
	}
}

// rewrite writes a few keys until all earlier messages, and its own first ones, are superseded.
func (s *story) rewrite() {
	s.t.Helper()
	for range 2 {
		s.write("d0", false)
		s.write("d1", false)
	}
}

// checkStopped waits for the visitor to stop, and checks that it still serves its rows at a cursor.
func (s *story) checkStopped(held uint64) {
	s.t.Helper()
	select {
	case <-s.visitor.f.Done():
	case <-testkit.Within(s.t, bound).Done():
		s.t.Fatalf("the visitor is still running: %+v", s.visitor.f.Status())
	}
	snap, err := s.visitor.f.Snapshot()
	testkit.Must(s.t, err)
	defer snap.Close()
	if at := snap.Cursor().Revision(); at != held {
		s.t.Errorf("the visitor is at cursor %d, want %d", at, held)
	}
	rows := map[string]uint64{}
	for row, err := range s.visitor.routes.At(snap).List(s.t.Context(), ft.RouteAll()) {
		testkit.Must(s.t, err)
		rows[row.Key.String()] = row.Rev.Seq()
	}
	for key := range s.history.latest {
		if want, _ := s.history.mayShow(key, rows[key], held); rows[key] != want {
			s.t.Errorf("the visitor serves %s at revision %d, want %d", key, rows[key], want)
		}
	}
}
