package masschange

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"
)

// The sleeps in this file are in synctest bubbles.

// table drives a Watch as a fold does, with one commit for each call.
type table struct {
	*Watch
	written  map[int]int64
	revision uint64
	author   string
}

type verb int

const (
	put verb = iota
	status
	remove
)

func (t *table) do(v verb, from, to int) {
	c, now := Commit{Before: int64(len(t.written))}, time.Now().UnixNano()
	for i := from; i < to; i++ {
		t.revision++
		if at, exists := t.written[i]; exists && t.cfg.Noted {
			t.Note(Update{
				Key: fmt.Sprint(i), Author: t.author, Revision: t.revision, At: now, Written: at,
				Removed: v == remove, Rows: c.Before,
			}, func() bool { return v == put })
		}
		t.written[i] = now
		if v == remove {
			delete(t.written, i)
			c.Removed++
		}
	}
	c.After = int64(len(t.written))
	t.Committed(c)
	t.Report(c.After)
}

func once(v verb, rows int) func(*table) { return func(t *table) { t.do(v, 0, rows) } }

func repeat(times int, every time.Duration, step func(t *table, i int)) func(*table) {
	return func(t *table) {
		for i := range times {
			time.Sleep(every)
			step(t, i)
		}
	}
}

// turnover replaces the n oldest of a table's rows with new ones.
func turnover(rows, n int) func(*table, int) {
	return func(t *table, i int) {
		t.do(put, rows+n*i, rows+n*i+n)
		t.do(remove, n*i, n*i+n)
	}
}

func TestWatch(t *testing.T) {
	const day = 24 * time.Hour
	plain, owned := Config{DeletesAt: 1000}, Config{DeletesAt: 1000, Noted: true, Owned: true}
	noted := Config{DeletesAt: 1000, Noted: true}
	count := func(t *table, _ int) { t.do(put, 0, 100) }
	for name, c := range map[string]struct {
		cfg            Config
		rows           int
		age            time.Duration // of the rows when the Watch starts
		happen         func(*table)
		change, delete bool
	}{
		"a wipe of new rows":         {noted, 5000, 0, once(remove, 5000), false, true},
		"a wipe of a small table":    {noted, 20, 0, once(remove, 20), false, true},
		"half of a table":            {noted, 200, 0, once(remove, 100), false, true},
		"half of a small table":      {noted, 198, 0, once(remove, 99), false, false},
		"a wipe of a tiny table":     {noted, 19, day, once(remove, 19), false, false},
		"a wipe without a journal":   {plain, 100, 0, once(remove, 100), false, true},
		"a prune of old rows":        {noted, 5000, day, once(remove, 1500), true, true},
		"a sweep of young rows":      {noted, 5000, time.Hour, once(remove, 1500), false, false},
		"that without a journal":     {plain, 5000, time.Hour, once(remove, 1500), false, true},
		"a session that ends":        {owned, 900, 0, once(remove, 900), false, false},
		"all sessions end":           {owned, 1000, 0, once(remove, 1000), false, true},
		"a bad deploy":               {noted, 400, day, once(put, 40), true, false},
		"less than a tenth":          {noted, 400, day, once(put, 39), false, false},
		"a deploy over young values": {noted, 400, time.Hour, once(put, 400), false, false},
		"statuses":                   {noted, 400, day, once(status, 400), false, false},
		"tokens":                     {noted, 600, 0, repeat(200, time.Minute, turnover(600, 10)), false, false},
		"many jobs":                  {plain, 3000, 0, repeat(20, 10*time.Second, turnover(3000, 500)), false, false},
		"an hourly sweep":            {noted, 600, 0, repeat(20, time.Hour, turnover(600, 100)), false, false},
		"counters that rest at night": {
			noted, 0, 0, repeat(2, 20*time.Hour, func(t *table, _ int) { repeat(20, time.Minute, count)(t) }),
			false, false,
		},
		"a slow prune": {
			noted, 1000, 8 * day, repeat(20, 2*time.Minute, func(t *table, i int) { t.do(remove, 10*i, 10*i+10) }),
			true, false,
		},
	} {
		synctest.Test(t, func(t *testing.T) {
			tb := &table{Watch: New(c.cfg), written: map[int]int64{}, author: "deploy"}
			for i := range c.rows {
				tb.written[i] = time.Now().Add(-c.age).UnixNano()
			}
			c.happen(tb)
			r := tb.Report(-1)
			if change, del := r.Change.Rows > 0, r.Delete.Removed > 0; change != c.change || del != c.delete {
				t.Errorf("%s: got %+v, want a mass change: %v, a mass delete: %v", name, r, c.change, c.delete)
			}
		})
	}
}

func TestAMassChangeNamesItsCommonestAuthor(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tb := &table{Watch: New(Config{DeletesAt: 1000, Noted: true}), written: map[int]int64{}}
		tb.do(put, 0, 100)
		time.Sleep(24 * time.Hour)
		for i, author := range []string{"ops", "ci", "", "ci"} {
			time.Sleep(time.Second)
			tb.author = author
			tb.do(put, 20*i, 20*i+20)
		}
		if c := tb.Report(-1).Change; c.Author != "ci" || c.Overwritten != 80 {
			t.Errorf("got %+v, want 80 rows overwritten and the author ci", c)
		}
	})
}

func BenchmarkReportOfABusyTable(b *testing.B) {
	tb := &table{Watch: New(Config{DeletesAt: 1000, Noted: true}), written: map[int]int64{}}
	tb.do(put, 0, maxSample)
	tb.do(put, 0, maxSample)
	for b.Loop() {
		tb.do(put, 0, 1)
	}
}
