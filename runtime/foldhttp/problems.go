package foldhttp

import (
	"cmp"
	"fmt"
	"path/filepath"
	"strings"
	"time"

	"github.com/typedfold/fold/internal/sys/statuspage"
	fold "github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/kv"
)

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

const runbook = "https://github.com/typedfold/fold/blob/main/docs/guides/operating.md#"

// These match the alert rules.
const (
	maxBehind   = time.Minute
	recent      = 15 * time.Minute
	minFree     = 512 << 20
	minFreePart = 20 // a twentieth of the file system
)

type problems []Problem

func (p *problems) add(alert, hint, format string, args ...any) {
	text, _, _ := strings.Cut(fmt.Sprintf(format, args...), "\n")
	*p = append(*p, Problem{Alert: alert, Text: text, Hint: hint, Runbook: runbook + strings.ToLower(alert)})
}

func problemsOf(f *FoldReport, now time.Time) (p problems) {
	p.ofProgress(f, now)
	p.ofData(f, now)
	if s := f.Store; diskLow(s) {
		p.add("FoldDiskLow", "make room on the file system of "+s.Path, "%s free of %s", statuspage.Bytes(s.FreeBytes), statuspage.Bytes(s.TotalBytes))
	}
	if e := f.Export; e != nil && e.AtRisk {
		p.add("FoldExportOld", e.Hint, "no artifact is recent enough for the bucket's retention")
	} else if e != nil && e.Failures > 0 {
		p.add("FoldExportOld", e.Hint, "exports fail on this node")
	}
	switch {
	case f.Unconfirmed > 0:
		p.add("FoldUnconfirmed", "publish an artifact from a node without this problem; to see the rows: fold rows --unconfirmed "+shellWord(f.Store.Path),
			"rows that may have been deleted or changed while the fold missed updates: %d", f.Unconfirmed)
	case f.Unproven:
		p.add("FoldAuditPending", "only a restore from an artifact clears it", "an audit is pending: %s", f.Owed)
	case f.Owed == kv.AuditListing.String():
		p.add("FoldAuditPending", "if the bucket has evicted values, only a restore from an artifact clears it", "an audit is pending: %s", f.Owed)
	case f.Owed != "":
		p.add("FoldAuditPending", "this is normal after an absence; if the bucket was purged by mistake, export this fold now: an audit may remove the purged rows", "an audit is pending: %s", f.Owed)
	}
	return p
}

// ofProgress adds the reason why updates are not applied.
func (p *problems) ofProgress(f *FoldReport, now time.Time) {
	switch {
	case f.State == fold.StateStopped:
		p.add("FoldStopped", f.Hint, "%s", cmp.Or(f.Error, "the fold is closed"))
	case f.Stuck != nil && f.Stuck.Part == fold.StuckCommit:
		p.add("FoldHookStuck", "check the disk under "+f.Store.Path, "%v", f.Stuck)
	case f.Stuck != nil:
		p.add("FoldHookStuck", "nothing is applied until the call returns: check what it waits for, or restart the process", "%v", f.Stuck)
	case f.Failures > 0:
		p.add("FoldFlushFailing", f.Hint, "attempt %d at a batch failed: %s", f.Failures, f.FlushError)
	case f.WatchError != "":
		p.add("FoldWatchDown", cmp.Or(f.Hint, "reads may be stale; the fold keeps retrying"), "%s", f.WatchError)
	case !f.BehindSince.IsZero() && now.Sub(f.BehindSince) > maxBehind:
		p.add("FoldBehind", "", "%s behind, at revision %d of %d", duration(now.Sub(f.BehindSince)), f.Applied, f.Head)
	}
}

// shellWord returns the absolute path as one word of a shell command.
func shellWord(path string) string {
	if abs, err := filepath.Abs(path); err == nil {
		path = abs
	}
	return "'" + strings.ReplaceAll(path, "'", `'\''`) + "'"
}

func (p *problems) ofData(f *FoldReport, now time.Time) {
	for _, t := range f.Tables {
		if d := t.MassDelete; d != nil && now.Sub(d.Last) < recent {
			hint := "to undo it from an earlier artifact or store: fold put-back BACKUP"
			if !d.FirstWritten.IsZero() {
				hint += " --deleted-since " + d.FirstWritten.UTC().Format(time.RFC3339)
			}
			p.add("FoldMassDelete", hint, "%d keys of table %s deleted since %s", d.Removed, t.Name, d.Since.UTC().Format(time.RFC3339))
		}
		if t.RejectedKeys > 0 {
			p.add("FoldRejected", "write valid values or delete the keys; to see them: fold rows --rejected "+shellWord(f.Store.Path),
				"rejected keys in table %s: %d", t.Name, t.RejectedKeys)
		}
	}
	if f.SetAside > 0 && now.Sub(f.LastSetAsideAt) < recent {
		p.add("FoldSetAside", "the page and /rejected list their numbers; nova read prints them", "records set aside since the start: %d", f.SetAside)
	}
	if f.LastUnmatched != "" && now.Sub(f.LastUnmatchedAt) < recent {
		p.add("FoldUnmatched", "fix the writer, or leave such keys out with Options.Scope", "key %q matches no table", f.LastUnmatched)
	}
}
