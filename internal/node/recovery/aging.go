package recovery

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/typedfold/fold/internal/fold/recovery/shares"
	"github.com/typedfold/fold/internal/sys/backoff"
	"github.com/typedfold/fold/runtime/kv"
)

// A node that switches drops the rows that the bucket lacks. So a max age that is short beside the time of a switch
// can evict a row that was written back before a node has read it. This file notices that.

const (
	// agingTime is how far ahead the run looks for rows that age out.
	agingTime = 5 * time.Minute
	// maxAging is how many of the oldest rows it checks.
	maxAging = 1000
	// mendTime is how long a node has to get such a row from another node's artifact.
	mendTime = 45 * time.Second
)

// agingRow is a key whose value the bucket evicts at a time, by the local clock.
type agingRow struct {
	key string
	at  time.Time
}

// findAging sets r.aging. log is the bucket's state just before the call.
func (r *run) findAging(ctx context.Context, log kv.LogInfo) error {
	maxAge := log.Retention.MaxAge
	if maxAge <= 0 || log.ServerTime.IsZero() {
		return nil
	}
	began := time.Now()
	evictionOf := func(written int64) time.Time {
		return began.Add(time.Unix(0, written).Add(maxAge).Sub(log.ServerTime))
	}
	isSoon := func(written int64) bool { return evictionOf(written).Sub(began) < agingTime }

	oldest, err := r.Bucket.EntryFrom(ctx, 1)
	if errors.Is(err, kv.ErrKeyNotFound) || (err == nil && !isSoon(oldest.UnixNano)) {
		return nil
	}

	for last, err := range r.Bucket.LastVersions(ctx, kv.AllKeys()) {
		if err != nil {
			return fmt.Errorf("list the rows that age out next: %w", err)
		}
		if last.Op == kv.OpPut && !kv.Reserved(last.Key) && isSoon(last.UnixNano) {
			r.aging = append(r.aging, agingRow{last.Key, evictionOf(last.UnixNano)})
		}
	}
	slices.SortFunc(r.aging, func(a, b agingRow) int { return cmp.Compare(a.at.Sub(b.at), 0) })
	r.aging = r.aging[:min(len(r.aging), maxAging)]
	return nil
}

// checkAging ends the run if a node that has switched lacks a row that was evicted meanwhile. s shows that all have.
func (r *run) checkAging(ctx context.Context, s shares.Survey) error {
	var keys []string
	for _, row := range r.aging {
		if time.Until(row.at) < time.Second { // the clocks are only so exact
			keys = append(keys, row.key)
		}
	}
	if len(keys) == 0 {
		return nil
	}

	r.Operator.Step("checking the rows that have aged out meanwhile")
	nodes := s.Where(func(n shares.Node) bool { return n.State == shares.Follows && r.waited[n.Name] })
	for began := time.Now(); ; {
		lacking, key, err := r.lacksEvicted(ctx, keys, nodes)
		if err != nil || len(lacking) == 0 {
			return err
		}
		if time.Since(began) > mendTime {
			return refuse(agedOut(lacking, key, s.Log))
		}
		if err := backoff.Sleep(ctx, time.Second); err != nil {
			return err
		}
	}
}

// lacksEvicted returns the nodes that keep evicted rows and lack one of the keys, and that key.
func (r *run) lacksEvicted(ctx context.Context, keys []string, nodes []shares.Node) ([]string, string, error) {
	served, err := r.nodes.Served(ctx, keys, nodes)
	if err != nil {
		return nil, "", err
	}

	for k, key := range keys {
		var lacking []string
		for i, s := range served[k] {
			if s.HasTable && s.Keeps && s.Revision == 0 && !s.Rejected {
				lacking = append(lacking, nodes[i].Name)
			}
		}
		if len(lacking) == 0 {
			continue
		}

		switch e, err := r.Bucket.Entry(ctx, key); {
		case errors.Is(err, kv.ErrKeyNotFound), err == nil && e.Op == kv.OpAgedOut:
			return lacking, key, nil
		case err != nil:
			return nil, "", err
		}
	}
	return nil, "", nil
}
