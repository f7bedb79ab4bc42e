package foldhttp

import (
	"cmp"
	"context"
	"net/http"
	"slices"
	"strconv"
	"time"

	"github.com/typedfold/fold/internal/sys/statuspage"
	"github.com/typedfold/fold/runtime"
)

// rejectedOnPage is how many of a fold's rejected keys the page lists.
const rejectedOnPage = 10

func (v view) servePage(w http.ResponseWriter, r *http.Request) {
	statuspage.Serve(w, "fold status", v.pageData(r.Context()).html())
}

func (v view) servePageEvent(w http.ResponseWriter, r *http.Request) {
	statuspage.ServeEvent(w, v.pageData(r.Context()).html())
}

type pageData struct {
	Report
	Cards []card // the worst first
}

type card struct {
	FoldReport
	ID          int
	Tone        string
	Rejected    Rejected
	RejectedErr error
}

var tones = []string{"bad", "warn", "ok"}

func (v view) pageData(ctx context.Context) pageData {
	targets := v.targets()
	d := pageData{Report: v.report(targets)}
	for i, f := range d.Folds {
		c := card{FoldReport: f, ID: i, Tone: "ok"}
		if notReady := f.Ready() != nil; notReady && len(f.Problems) > 0 {
			c.Tone = "bad"
		} else if notReady || len(f.Problems) > 0 {
			c.Tone = "warn"
		}
		if f.RejectedKeys+f.SetAside > 0 && (f.Stuck == nil || f.Stuck.Part != runtime.StuckCommit) { // a read may hang too
			c.Rejected, c.RejectedErr = v.rejected(ctx, rejectedOnPage, targets[i])
		}
		if r := f.Repair; r != nil && r.Error != "" && r.Error == f.Error {
			c.Repair = new(*r)
			c.Repair.Error = "see above."
		}
		d.Cards = append(d.Cards, c)
	}
	slices.SortStableFunc(d.Cards, func(a, b card) int { return cmp.Compare(slices.Index(tones, a.Tone), slices.Index(tones, b.Tone)) })
	return d
}

func age(t time.Time) string { return duration(time.Since(t)) }

func clock(t time.Time) string { return t.UTC().Format("2006-01-02 15:04:05 UTC") }

func duration(d time.Duration) string {
	if d < time.Second {
		return max(d, 0).Round(time.Millisecond).String()
	}
	return d.Round(time.Second).String()
}

// visible quotes a key that has invisible characters or is not UTF-8.
func visible(key string) string {
	for _, c := range key {
		if !strconv.IsPrint(c) || c == '\uFFFD' {
			return strconv.Quote(key)
		}
	}
	return key
}
