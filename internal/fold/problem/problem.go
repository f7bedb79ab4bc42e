// Package problem finds what an operator should look at in a fold's status. The page, fold status and fold top show the
// same problems, each under the name of its alert.
package problem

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

// Problem is foldhttp.Problem. Text and Hint may quote an error or a path, so they stay on the node.
type Problem struct{ Alert, Text, Hint, Runbook string }

// Runbook returns the URL of an alert's section in the operating guide.
func Runbook(alert string) string {
	return "https://github.com/typedfold/fold/blob/main/docs/guides/operating.md#" + strings.ToLower(alert)
}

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
	*p = append(*p, Problem{Alert: alert, Text: text, Hint: hint, Runbook: Runbook(alert)})
}

// Of returns the problems of a fold, the most urgent one first.
func Of(f *fold.Status, now time.Time) []Problem {
	var p problems
	p.ofProgress(f, now)
	if f.Store.Damage != "" {
		p.add("FoldStoreDamaged", "check the disk, and restart the process: fold.Open then loads the rows again, unless this store may be their only copy",
			"%s", f.Store.Damage)
	}
	p.ofData(f, now)
	if s := f.Store; DiskLow(s) {
		p.add("FoldDiskLow", "make room on the file system of "+s.Path, "%s free of %s", statuspage.Bytes(s.FreeBytes), statuspage.Bytes(s.TotalBytes))
	}
	p.ofSide(f)
	p.ofRoles(f, now)
	p.ofReconcilers(f, now)
	switch {
	case f.Unconfirmed > 0:
		p.add("FoldUnconfirmed", "publish an artifact from a node without this problem; to see the rows: fold rows --unconfirmed "+shellWord(f.Store.Path),
			"rows that may have been deleted or changed while the fold missed updates: %d", f.Unconfirmed)
	case f.Unproven || f.Owed == kv.AuditListing.String():
		p.add("FoldAuditPending", "if the bucket has evicted values, only a restore from an artifact clears this: export a node without this problem, "+
			"and replace this node's store with the export", "%s", Audit(f.Owed))
	case f.Owed != "" && !f.RoutineAudit:
		p.add("FoldAuditPending", "an audit against the bucket normally clears this within about ten minutes; "+
			"if the bucket was purged by mistake, export this fold now: the audit may remove the purged rows", "%s", Audit(f.Owed))
	}
	return p
}

// Audit says what the reasons of Status.Owed mean for the rows.
func Audit(reasons string) string {
	return strings.NewReplacer("+", "; ",
		kv.AuditIdentity.String(), "rows may be outdated: the fold could not confirm that the bucket is the one that it followed before",
		kv.AuditMarkers.String(), "deleted rows may remain: the bucket may have removed a delete before this fold read it",
		kv.AuditListing.String(), "rows may be missing: the bucket may have evicted them before this fold read them",
	).Replace(reasons)
}

// DiskLow reports whether the store's file system is nearly full.
func DiskLow(s fold.StoreStatus) bool {
	return s.TotalBytes > 0 && s.FreeBytes < max(minFree, s.TotalBytes/minFreePart)
}

// ofProgress adds the reason why updates are not applied.
func (p *problems) ofProgress(f *fold.Status, now time.Time) {
	switch {
	case f.State == fold.StateStopped:
		p.add("FoldStopped", f.Hint, "%s", cmp.Or(f.Error, "the fold is closed"))
	case f.Stuck != nil && f.Stuck.Part == fold.StuckCommit:
		p.add("FoldHookStuck", "check the disk under "+f.Store.Path, "%v", f.Stuck)
	case f.Stuck != nil:
		p.add("FoldHookStuck", "nothing is applied until the call returns: check what it waits for, or restart the process", "%v", f.Stuck)
	case f.Failures > 0:
		p.add("FoldFlushFailing", f.Hint, "attempt %d at a commit failed: %s", f.Failures, f.FlushError)
	case f.WatchError != "":
		p.add("FoldWatchDown", cmp.Or(f.Hint, "reads may be stale; the fold keeps retrying"), "%s", f.WatchError)
	case !f.BehindSince.IsZero() && now.Sub(f.BehindSince) > maxBehind:
		p.add("FoldBehind", "", "%s behind, at revision %d of %d", now.Sub(f.BehindSince).Round(time.Second), f.Applied, f.Head)
	}
}

// shellWord returns the absolute path as one word of a shell command.
func shellWord(path string) string {
	if abs, err := filepath.Abs(path); err == nil {
		path = abs
	}
	return "'" + strings.ReplaceAll(path, "'", `'\''`) + "'"
}

func massChangeHint(c *fold.MassChange, path string) string {
	if 2*c.Purged > c.Removed+c.Overwritten {
		return "if the bucket was purged by mistake: fold revert " + shellWord(path) + " --purged --to " + c.Last.Add(-time.Hour).UTC().Format(time.RFC3339)
	}
	return "fold revert undoes it; to see it: fold log " + shellWord(path) + " --since 1h"
}

func (p *problems) ofData(f *fold.Status, now time.Time) {
	for _, t := range f.Tables {
		if d := t.MassDelete; d != nil && now.Sub(d.Last) < recent {
			hint := "to undo it from an earlier artifact or store: fold put-back BACKUP"
			if !d.FirstWritten.IsZero() {
				hint += " --deleted-since " + d.FirstWritten.UTC().Format(time.RFC3339)
			}
			if c := t.MassChange; c != nil && c.Purged > 0 && now.Sub(c.Last) < recent { // the journal has newer values than a backup
				hint = massChangeHint(c, f.Store.Path)
			}
			p.add("FoldMassDelete", hint, "%d keys of table %s deleted since %s", d.Removed, t.Name, d.Since.UTC().Format(time.RFC3339))
		}
		if c := t.MassChange; c != nil && now.Sub(c.Last) < recent {
			p.add("FoldMassChange", massChangeHint(c, f.Store.Path),
				"%d of %d rows of table %s overwritten and %d deleted within %s", c.Overwritten, c.Rows, t.Name, c.Removed, c.Within)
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
