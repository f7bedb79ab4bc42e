package foldhttp

import (
	"os"
	"sync"
	"time"

	"github.com/typedfold/fold/internal/follow/problem"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/artifact/rounds"
	"github.com/typedfold/fold/runtime/foldprom"
)

// Report is the body of /statusz.
type Report struct {
	// Time is the process's clock, from which to compute ages.
	Time  time.Time    `json:"time"`
	Host  string       `json:"host"`
	PID   int          `json:"pid"`
	Folds []FoldReport `json:"folds"`
}

// FoldReport describes one fold.
type FoldReport struct {
	Name string `json:"name"`
	runtime.Status
	// NotReady is why the fold fails /readyz, or empty.
	NotReady string        `json:"not_ready,omitempty"`
	Export   *ExportReport `json:"export,omitempty"`
	// Problems has the most urgent one first.
	Problems []Problem `json:"problems,omitempty"`
}

// Problem is a condition that an operator should look at.
type Problem struct {
	// Alert names the rule of deploy/prometheus/alerts.yml that fires if the condition lasts.
	Alert string `json:"alert"`
	// Text is one line. It may contain a key, so escape it for the output.
	Text string `json:"text"`
	Hint string `json:"hint,omitempty"`
	// Runbook is the URL of the alert's section in the operating guide.
	Runbook string `json:"runbook"`
}

// ExportReport summarizes a rounds.Status, or else Status.Export.
type ExportReport struct {
	// Newest and Revision describe the newest published artifact. They are zero if there is none.
	Newest   time.Time `json:"newest,omitzero"`
	Revision uint64    `json:"revision,string"`
	AtRisk   bool      `json:"at_risk"`
	Failures int       `json:"failures"`
	Next     time.Time `json:"next,omitzero"`
	Hint     string    `json:"hint,omitempty"`
}

// Report returns the state of every fold.
func (s *Server) Report() Report { return s.report(s.folds.Targets()) }

func (s *Server) report(targets []foldprom.Target) Report {
	all := statuses(targets)
	host, _ := os.Hostname()
	r := Report{Time: time.Now(), Host: host, PID: os.Getpid(), Folds: make([]FoldReport, len(targets))}
	for i, t := range targets {
		f := &r.Folds[i]
		f.Name, f.Status = t.Name, all[i]
		if err := s.ready(t.Fold, f.Status); err != nil {
			f.NotReady = err.Error()
		}
		if t.Exports != nil {
			f.Export = exportReport(t.Exports.Status())
		}
		f.Problems = problemsOf(f, r.Time)
		if e := f.Status.Export; e != nil && f.Export == nil { // the status has its problems
			f.Export = &ExportReport{Newest: e.Newest, Revision: e.Revision, AtRisk: e.AtRisk, Failures: e.Failures}
		}
	}
	return r
}

func problemsOf(f *FoldReport, now time.Time) (all []Problem) {
	for _, p := range problem.Of(f.Status.Conditions(now)) {
		all = append(all, Problem(p))
	}
	if e := f.Export; e != nil && (e.AtRisk || e.Failures > 0) {
		p := Problem{Alert: "FoldExportOld", Text: "exports fail on this node", Hint: e.Hint, Runbook: problem.Runbook("FoldExportOld")}
		if e.AtRisk {
			p.Text = "no artifact is recent enough for the bucket's retention"
		}
		all = append(all, p)
	}
	return all
}

// statuses reads them concurrently, since each takes a second on a disk that hangs.
func statuses(targets []foldprom.Target) []runtime.Status {
	all := make([]runtime.Status, len(targets))
	var wg sync.WaitGroup
	for i, t := range targets {
		wg.Go(func() { all[i] = t.Fold.Status() })
	}
	wg.Wait()
	return all
}

func exportReport(s rounds.Status) *ExportReport {
	r := &ExportReport{AtRisk: s.AtRisk, Failures: s.Failures, Next: s.Next, Hint: s.Hint}
	m := &s.Outlook.Newest.Manifest
	if s.Outlook.HasNewest {
		r.Newest, r.Revision = m.Created, m.Rank()
	}
	return r
}
