package heal

import (
	"fmt"
	"testing"
	"time"

	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/lease"
	"github.com/typedfold/fold/runtime/protocol"
)

func TestPatienceEndsWithoutProgress(t *testing.T) {
	for name, c := range map[string]struct {
		reply string
		each  func(p *patience, now time.Time)
		want  int64
	}{
		"no sign":      {want: 31},
		"failing peer": {reply: failingText, want: 11},
		"an upload of an hour, beside a failing peer": {reply: failingText, want: 3611, each: func(p *patience, now time.Time) {
			if now.Unix() <= 3600 {
				p.sawProgress(now, "a")
			}
		}},
		"peers that fail in turn": {want: 110, each: func(p *patience, now time.Time) { p.sawProgress(now, fmt.Sprint(now.Unix()/10)) }},
		"leases without end": {want: 231, each: func(p *patience, now time.Time) {
			start := uint64(now.Unix() / 100 * 100)
			p.sawLease(now, lease.Record{AcquiredAtUnix: start, ExpiresAtUnix: start + 100})
		}},
		"a clock that is ahead": {want: 41, each: func(p *patience, now time.Time) {
			p.sawLease(now, lease.Record{AcquiredAtUnix: 5000, ExpiresAtUnix: 5010})
		}},
	} {
		now := time.Unix(0, 0)
		for p := newPatience(now); now.Unix() < 10_000 && !p.ended(now); now = now.Add(time.Second) {
			p.sawReply(now, reply{came: true, text: c.reply})
			if c.each != nil {
				c.each(p, now)
			}
		}
		if now.Unix() != c.want {
			t.Errorf("%s: waited %d s, want %d", name, now.Unix(), c.want)
		}
	}
}

func TestALookComesSoonerAfterAFailure(t *testing.T) {
	for _, c := range []struct {
		failing bool
		nodes   int
		want    time.Duration
	}{{false, 3, time.Minute}, {true, 3, 10 * time.Second}, {false, 1000, 1000 * time.Second}, {true, 1000, 100 * time.Second}} {
		if got := nextLook(0, c.failing, c.nodes); got != c.want {
			t.Errorf("%+v: got %v", c, got)
		}
	}
}

func TestANodeWithRowsWaitsOnlyForAnExportThatHelps(t *testing.T) {
	progress := func(p *patience, now time.Time) { p.sawProgress(now, "a") }
	for name, c := range map[string]struct {
		each func(p *patience, now time.Time)
		want int64
	}{
		"an export that goes on": {progress, 10_000},
		"only a lease": {func(p *patience, now time.Time) {
			p.sawLease(now, lease.Record{ExpiresAtUnix: 1000})
		}, 31},
		"exports of 100 s that each come too late": {func(p *patience, now time.Time) {
			progress(p, now)
			p.sawUnusable(fmt.Sprint(now.Unix() / 100))
		}, 201},
	} {
		now := time.Unix(0, 0)
		for p := newPatience(now); now.Unix() < 10_000 && !p.fruitless(now); now = now.Add(time.Second) {
			c.each(p, now)
		}
		if now.Unix() != c.want {
			t.Errorf("%s: waited %d s, want %d", name, now.Unix(), c.want)
		}
	}
}

func TestExportsFollowABucketThatEvictsBySize(t *testing.T) {
	for _, c := range []struct {
		evicts  bool
		written uint64 // since the artifact, of 1000 revisions that the bucket holds
		want    bool
	}{{true, 200, false}, {true, 300, true}, {false, 300, false}} {
		info := kv.LogInfo{First: 9001, Last: 10_000, Retention: kv.Retention{EvictsCurrentValues: c.evicts}}
		at := protocol.Position{Log: 1, Revision: info.Last - c.written}
		n := newest{at: at, created: time.Now().Add(-5 * time.Minute)}
		if got := due(n, role{log: 1}, info); got != c.want {
			t.Errorf("%+v: due returns %v", c, got)
		}
	}
}
