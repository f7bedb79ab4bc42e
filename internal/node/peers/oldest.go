package peers

import (
	"cmp"
	"context"
	"errors"
	"math"
	"strings"
	"time"

	"github.com/typedfold/fold/internal/follow/kept"
	"github.com/typedfold/fold/internal/kv/eviction"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/store"
)

// This file finds the oldest row of a table, which decides whether it needs a marker.
//
// A store has no index by age, so a scan finds a table's oldest row. Rows only get newer, so there is no need for
// another before that row is at risk. And there is none at all while a marker stands, and the row is still there.

// oldestRow is the oldest row of a table under some prefixes, at the last scan.
type oldestRow struct {
	table    kept.Table
	prefixes []string
	// key is "" if there was none. Any later row has at least that revision and time then.
	key      string
	revision uint64
	written  int64
	// isAtRisk is true if the log had evicted the row, or was about to.
	isAtRisk bool
	// For the expired rows of a table, only those count whose TTL had ended, or was about to. If there was none,
	// expiryRisk is the server time from which there may be one, or 0.
	expiryRisk int64
	// firstWithTTL is a revision at or below that of each row that has a TTL, or gets one.
	firstWithTTL uint64
}

// pending returns kept.Marker.Oldest and kept.Pending.Due for rows that are not at risk yet. due is 0 if none will be.
func (row *oldestRow) pending(log kv.LogInfo) (oldest uint64, due int64) {
	switch {
	case row.table.IsExpired:
		return row.firstWithTTL, row.expiryRisk
	case row.key == "":
	case log.Retention.MaxAge > 0:
		due = row.written + int64(log.Retention.MaxAge)
	case eviction.Of(log.Retention).BySize():
		due = kept.NeverDue
	}
	return row.revision, due
}

// mayBeAtRisk reports whether a new scan may find a row at risk, if the last one has not.
func (row *oldestRow) mayBeAtRisk(log kv.LogInfo, now time.Time) bool {
	if row.table.IsExpired {
		return row.expiryRisk != 0 && row.expiryRisk <= now.UnixNano()
	}
	return kept.AtRisk(row.revision, row.written, log, now)
}

// riskBegins returns the server time from which that is so because of a row's age. It returns false if there is none.
func (row *oldestRow) riskBegins(log kv.LogInfo) (time.Time, bool) {
	if row.table.IsExpired {
		return time.Unix(0, row.expiryRisk), row.expiryRisk != 0
	}
	return kept.RiskBegins(row.written, log)
}

func (row *oldestRow) noteExpiryRisk(begins int64) {
	if begins != 0 {
		row.expiryRisk = min(cmp.Or(row.expiryRisk, begins), begins)
	}
}

// oldestOf returns the oldest row under some prefixes. It scans only if the last result may no longer hold.
func (c *markerCheck) oldestOf(ctx context.Context, t kept.Table, prefixes []string) (*oldestRow, error) {
	name := t.MarkerName() + " " + strings.Join(prefixes, ",")
	row, isKnown := c.oldest[name]
	if !isKnown {
		row = &oldestRow{table: t, prefixes: prefixes}
	}
	c.needed[name] = row

	holds := isKnown && !row.isAtRisk && !row.mayBeAtRisk(c.log, c.now)
	if isKnown && row.key != "" {
		isMarkedElsewhere := c.markers.Within(t, prefixes).StandFor(row.key, row.revision)
		holds = (holds || row.isAtRisk) && c.isUnchanged(row) && !isMarkedElsewhere
	}
	mayHaveNewRows := c.leavesRows && row.key == "" && !t.IsExpired
	if holds && !mayHaveNewRows {
		return row, nil
	}
	return row, c.scan(ctx, row, c.log, c.now)
}

// scan finds the oldest row again. It leaves out those that are ignored, or that a narrower marker stands for. A row
// that has ended with a TTL of its own counts only among the expired rows of its table.
func (m *marking) scan(ctx context.Context, row *oldestRow, log kv.LogInfo, now time.Time) (err error) {
	// A row that the node has yet to overwrite would look evicted. If so, a later check removes its marker.
	within, cancel := context.WithTimeout(ctx, catchUpWait)
	defer cancel()
	_ = m.f.WaitSettled(within, log.Last)

	began := time.Now()
	snap, err := m.f.Store().Snapshot()
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, snap.Close()) }()

	policy, narrower := eviction.Of(log.Retention), m.markers.Within(row.table, row.prefixes)
	found := oldestRow{table: row.table, prefixes: row.prefixes, revision: math.MaxUint64}
	found.firstWithTTL = snap.Cursor().Revision() + 1
	visit := func(storeKey, raw []byte) (bool, error) {
		r, err := store.ParseRecord(raw)
		revision := max(r.Version.Seq(), 1)
		if err != nil || revision >= found.revision || revision <= m.ignored {
			return true, err
		}
		key := store.NATSKey(storeKey)
		ttl, err := store.TTLOf(snap, key, r.Version.Seq())
		if !row.table.Owns(key) || narrower.StandFor(key, revision) {
			return true, err
		}
		isKept := !policy.EndedByTTL(ttl, now.Sub(time.Unix(0, r.UnixNano)))
		if row.table.IsExpired {
			begins := kept.ExpiryRiskBegins(r.UnixNano, ttl)
			isKept = ttl > 0 && begins <= now.UnixNano()
			if ttl > 0 {
				found.noteExpiryRisk(begins)
				found.firstWithTTL = min(found.firstWithTTL, revision)
			}
		}
		if isKept {
			found.key, found.revision, found.written = key, revision, r.UnixNano
		}
		return true, err
	}
	for _, prefix := range row.prefixes {
		if err := kept.EachRecord(ctx, snap, prefix, "", visit); err != nil {
			return err
		}
	}

	if found.key == "" {
		found.revision, found.written = snap.Cursor().Revision()+1, now.UnixNano()
	} else {
		found.isAtRisk = found.revision < log.First || found.mayBeAtRisk(log, now)
	}
	*row, m.restUntil = found, time.Now().Add(scanShare*time.Since(began))
	return nil
}
