//go:build unix

package foldhttp

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/typedfold/fold/internal/follow/problem"
	"github.com/typedfold/fold/internal/sys/failure"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/kv/kvtest"
)

func wantProblems(t *testing.T, f *runtime.Fold, want ...string) {
	t.Helper()
	s := f.Status()
	s.Store.TotalBytes = 0 // the test's disk may be low
	states := s.Conditions(time.Now())
	if got := problem.Names(states); !slices.Equal(got, want) || len(problem.Of(states)) != len(want) {
		t.Errorf("problems %v, want %q", problem.Of(states), want)
	}
}

func TestSideFailuresShowOnce(t *testing.T) {
	f := startFold(t, newLog(), filepath.Join(t.TempDir(), "f.log"))
	s := New(Options{}, f)
	for _, part := range failure.Parts() {
		f.ReportSide(part, errors.New("no "+part))
		wantAnswer(t, s, "/", 200, "no "+part)
		wantAnswer(t, s, "/metrics", 200, fmt.Sprintf(`fold_side_failing{bucket="test",fold="test",part=%q} 1`, part))
	}
	f.ReportFleet(runtime.FleetStatus{Error: "no roster"})
	wantAnswer(t, s, "/statusz", 200, "fold bucket check test")
	wantAnswer(t, s, "/metrics", 200, `fold_export_failures{bucket="test",fold="test"} 1`)
	wantAnswer(t, s, "/readyz", 200, "")
	wantProblems(t, f, "FoldSideFailing: download", "FoldSideFailing: erase", "FoldSideFailing: heartbeats", "FoldSideFailing: mirror",
		"FoldSideFailing: permit", "FoldSideFailing: render", "FoldSideFailing: settings", "FoldSideFailing: size",
		"FoldSideFailing: store", "FoldNotInFleet", "FoldExportOld")

	f.ReportFleet(runtime.FleetStatus{})
	f.ReportArtifact(time.Now(), 7, false)
	for _, part := range failure.Parts() {
		f.ReportSide(part, nil)
	}
	wantProblems(t, f)
	f.ReportSide(failure.Roster, errors.New("a dead node was not removed"))
	wantProblems(t, f, "FoldSideFailing: roster")
	wantAnswer(t, s, "/", 200, "ago, revision 7")
	wantAnswer(t, s, "/metrics", 200, "fold_export_age_seconds{")
}

func TestAnOutageIsOneProblem(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		log := newLog()
		f := startFold(t, log, filepath.Join(t.TempDir(), "f.log"))
		f.ReportSide(failure.Heartbeats, context.DeadlineExceeded)
		log.Inject(kvtest.Fault{At: kvtest.PointOpen, Times: 1000, Fail: true})
		log.Inject(kvtest.Fault{At: kvtest.PointNext, Fail: true})
		_, err := log.Delete(t.Context(), "route.t.a", kv.DeleteOptions{})
		testkit.Must(t, err)
		time.Sleep(time.Minute)
		f.ReportSide(failure.Export, errors.New("not connected"))
		wantProblems(t, f, "FoldWatchDown")
		f.ReportSide(failure.Permit, &kv.UnsupportedError{Advice: "an operator must act"})
		wantProblems(t, f, "FoldWatchDown", "FoldSideFailing: permit")
	})
}
