package gate

import (
	"cmp"
	"context"
	"maps"
	"slices"

	"github.com/typedfold/fold/internal/fold/write/unique"
	"github.com/typedfold/fold/internal/row/index"
)

// This file finds the rows that may have a unique value as of a revision. They come from the first of these that can
// tell: the writer's own node, a running node that has the whole table, and a listing.

// checked says that a caller has compared its values with all messages up to a revision.
type checked struct {
	upTo     uint64
	listings map[*index.Table]*unique.Listing
}

// findDuplicates fills duplicates with all rows that have one of the values at the attempt's head.
func (c *claimant) findDuplicates(ctx context.Context, attempt *unique.Attempt) error {
	c.queryValues()
	c.twins, c.duplicates = nil, nil
	for _, q := range c.queries {
		q.Spelled = nil
		if len(q.Tuples) == 0 {
			continue
		}
		if err := c.findDuplicatesIn(ctx, attempt, q); err != nil {
			return err
		}
	}
	return nil
}

func (c *claimant) findDuplicatesIn(ctx context.Context, attempt *unique.Attempt, q *Query) error {
	head, table := attempt.Head, c.memo.Table(q.Indexes, q.Table.Schema)
	if c.checked != nil && c.checked.upTo >= head.Last {
		return c.addServed(ctx, q)
	}

	var known uint64
	isWhole := c.follows(q.Indexes, q.Table.Schema.Prefix())
	if isWhole {
		known, isWhole = c.Rows.(OwnRows).Settled(ctx, head) // before the index is read
	}
	if c.checked != nil {
		return unlessLasting(c.addListed(ctx, c.checkedListing(q), max(known, c.checked.upTo), attempt, q))
	}
	if !isWhole {
		if isAnswered, err := c.addAnswered(ctx, table, head.Last, q); isAnswered || err != nil {
			return err
		}
	}
	if c.Rows == nil {
		if err := attempt.CheckCurrent(ctx); err != nil {
			return err
		}
	}

	err := c.addListed(ctx, table.Listing, known, attempt, q)
	if !unique.IsLasting(err) {
		return err
	}
	if c.Warn != nil && !table.HasWarned.Swap(true) {
		c.Warn(q.Table.Name, err)
	}
	recent := c.memo.NewListing(q.Indexes, q.Table.Schema)
	return unlessLasting(c.addListed(ctx, recent, attempt.Unclaimed, attempt, q))
}

func (c *claimant) checkedListing(q *Query) *unique.Listing {
	if c.checked.listings[q.Indexes] == nil {
		c.checked.listings[q.Indexes] = c.memo.NewListing(q.Indexes, q.Table.Schema)
	}
	return c.checked.listings[q.Indexes]
}

// addServed adds the rivals that the writer's own node has.
func (a *admission) addServed(ctx context.Context, q *Query) error {
	if a.Rows == nil {
		return nil
	}
	rivals, err := a.Rows.Rivals(ctx, q)
	for _, r := range rivals {
		a.addRival(r)
	}
	return err
}

// addListed is like addServed, but also adds the rivals that were written after a revision.
func (c *claimant) addListed(
	ctx context.Context, l *unique.Listing, after uint64, attempt *unique.Attempt, q *Query,
) error {
	listed, listErr := l.KeysWith(ctx, after, attempt.Head, q.Tuples)
	for tuple, keys := range listed {
		for _, key := range keys {
			c.addRival(Rival{Key: key, Tuple: []byte(tuple)})
		}
	}
	return cmp.Or(c.addServed(ctx, q), listErr)
}

// unlessLasting lets a user who may not list the bucket write, as far as its claims allow.
func unlessLasting(err error) error {
	if unique.IsLasting(err) {
		return nil
	}
	return err
}

// addAnswered is like addServed, but also asks a node that has the whole table. It returns false if none answers.
func (c *claimant) addAnswered(ctx context.Context, table *unique.Table, asOf uint64, q *Query) (bool, error) {
	question := unique.Question{AsOf: asOf, Tuples: q.Tuples, Rewritten: slices.Collect(maps.Keys(c.byKey))}
	own := *q
	own.IsRewritten = func(key string) bool {
		if c.isOpen != nil && c.isOpen(key) {
			question.Rewritten = append(question.Rewritten, key)
		}
		return c.isRewritten(key)
	}
	if err := c.addServed(ctx, &own); err != nil {
		return false, err
	}

	answer := table.Ask(ctx, question)
	if answer == nil && ctx.Err() != nil { // that says nothing about the nodes, so it starts no listing
		return false, ctx.Err()
	}
	for i, isTaken := range answer {
		if isTaken {
			c.addRival(Rival{Tuple: q.Tuples[i], isConfirmed: true})
		}
	}
	return answer != nil, nil
}

// Taken answers the question of a writer that lacks the table. The rows must be as of its revision. q has the table.
func (g Gate) Taken(ctx context.Context, q Query, question *unique.Question) (answer unique.Answer, _ error) {
	a := &admission{Gate: g, byKey: make(map[string]int, len(question.Rewritten))}
	for _, key := range question.Rewritten {
		a.byKey[key] = 0
	}
	q.Tuples, q.IsRewritten = question.Tuples, a.isRewritten
	if err := a.addServed(ctx, &q); err != nil {
		return answer, err
	}

	for _, tuple := range question.Tuples {
		rival, err := a.firstDuplicate(ctx, q.Indexes, string(tuple), a.duplicates[string(tuple)])
		if err != nil {
			return unique.Answer{}, err
		}
		answer.IsTaken = append(answer.IsTaken, rival != nil)
	}
	return answer, nil
}
