package fleet

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/typedfold/fold/internal/fold/recovery/ahead"
	"github.com/typedfold/fold/internal/store/layout"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/store"
)

// A comparison with a store uses the questions of Verify. But the store takes the place of one node, so it may be
// stopped. And the comparison goes on through any number of keys in which the store is ahead.

// storeComparer compares a store with the nodes.
type storeComparer struct {
	*Fleet
	source ahead.Source
	report ahead.Report

	scope kv.Scope
	log   int64
	// own has the store's side of every key, apart from its row.
	own ahead.Key
}

// errUnfinished ends a comparison in which a node has stopped answering.
var errUnfinished = errors.New("a node did not answer")

// CompareStore implements ahead.Asker.
func (f recovery) CompareStore(ctx context.Context, s ahead.Source) (ahead.Report, error) {
	c := &storeComparer{Fleet: f.Fleet, source: s}
	if err := c.readStore(); err != nil {
		return ahead.Report{}, err
	}
	peers, err := c.findPeers(ctx)
	if err != nil {
		return ahead.Report{}, err
	}

	byScope := map[string][]*peer{}
	for _, p := range peers {
		byScope[p.scopeText()] = append(byScope[p.scopeText()], p)
	}
	for _, scope := range slices.Sorted(maps.Keys(byScope)) {
		if err := c.compareScope(ctx, scope, byScope[scope]); errors.Is(err, errUnfinished) {
			break
		} else if err != nil {
			return ahead.Report{}, err
		}
	}

	for _, p := range peers {
		if len(p.later) > 0 {
			c.report.Later = append(c.report.Later, ahead.Finding{Node: p.Name, Keys: p.later})
		}
		if len(p.unsure) > 0 {
			c.report.Unsure = append(c.report.Unsure, ahead.Finding{Node: p.Name, Keys: p.unsure})
		}
	}
	for _, names := range [][]string{c.report.Compared, c.report.Skipped, c.report.Unfinished} {
		slices.Sort(names)
	}
	return c.report, nil
}

func (c *storeComparer) readStore() error {
	s := c.source.Store
	facts, err := layout.FactsOf(s)
	if err != nil {
		return err
	}
	c.log = facts.Log.CreatedUnixNano
	c.own.Cursor = facts.Cursor.Revision()

	if c.scope, err = kv.ParseScope(cmp.Or(string(facts.Scope), kv.AllKeys().String())); err != nil {
		return err
	}
	if c.own.Own, err = receivedBy(s, layout.ReadReceived); err != nil {
		return err
	}
	c.own.Passed, err = receivedBy(s, layout.ReadPassed)
	return err
}

// span is a range of the keys of a scope. from is its first key and to the one after it. Empty is no bound.
type span struct {
	scope    kv.Scope
	from, to string
}

// eachRow calls visit with the store's rows of a span, in order.
func (c *storeComparer) eachRow(ctx context.Context, in span, visit func(storeKey []byte, revision, sum uint64)) error {
	prefixes := in.scope.List()
	if in.scope.IsAll() {
		prefixes = []string{""}
	}
	slices.SortFunc(prefixes, keyOrder)

	for _, prefix := range prefixes {
		bounds := store.WithPrefix(storeKey(prefix))
		if from := storeKey(in.from); bytes.Compare(from, bounds.Lower) > 0 {
			bounds.Lower = from
		}
		if to := storeKey(in.to); in.to != "" && bytes.Compare(to, bounds.Upper) < 0 {
			bounds.Upper = to
		}
		if bytes.Compare(bounds.Lower, bounds.Upper) >= 0 {
			continue
		}

		err := store.Each(ctx, c.source.Store, bounds, func(it store.Iterator) (bool, error) {
			record, err := it.Value()
			if err != nil {
				return false, err
			}
			revision, sum, err := newestSum(c.source.Store, it.Key(), record)
			visit(it.Key(), revision, sum)
			return true, err
		})
		if err != nil {
			return fmt.Errorf("read the store: %w", err)
		}
	}
	return nil
}

// scan answers a question about a whole scope from the store.
func (c *storeComparer) scan(
	ctx context.Context, scope kv.Scope, q question, newVisitor func(request, *answer) visitor,
) (a answer, _ error) {
	visit := newVisitor(request{question: q, limit: c.maxBytes()}, &a)
	err := c.eachRow(ctx, span{scope: scope}, func(key []byte, _, sum uint64) { visit(key, sum) })
	return a, err
}

// askAll returns the answers by instance, or errUnfinished unless each has given a valid one.
func (c *storeComparer) askAll(
	ctx context.Context, q question, peers []*peer, valid func(*answer) bool,
) (map[string]*answer, error) {
	var instances []string
	for _, p := range peers {
		instances = append(instances, p.instance)
	}
	answers, err := c.collect(ctx, q, instances, instances, maxSilence)
	if err != nil {
		return nil, err
	}

	for _, p := range peers {
		if a := answers[p.instance]; a == nil || !valid(a) {
			c.report.Unfinished = append(c.report.Unfinished, p.Name)
			err = errUnfinished
		}
	}
	return answers, err
}

// compareScope compares the store with the nodes of one scope.
func (c *storeComparer) compareScope(ctx context.Context, text string, peers []*peer) error {
	scope, err := c.scope, error(nil)
	if !peers[0].hasScope(c.scope) {
		scope, err = kv.ParseScope(text)
	}
	if err != nil { // a node abbreviates a scope that does not fit in its answer
		for _, p := range peers {
			c.report.Skipped = append(c.report.Skipped, p.Name)
		}
		return nil
	}

	split, err := c.scan(ctx, scope, question{}, splitter)
	if err != nil {
		return err
	}
	q := question{Kind: askSums, Keys: split.Keys, Cut: c.own.Cursor}
	ours, err := c.scan(ctx, scope, q, summer)
	if err != nil {
		return err
	}
	theirs, err := c.askAll(ctx, q, peers, func(a *answer) bool { return len(a.Sums) == len(ours.Sums) })
	if err != nil {
		return err
	}

	bounds := slices.Concat([]string{""}, split.Keys, []string{""})
	for i, own := range ours.Sums {
		bySum := map[uint64][]*peer{}
		for _, p := range peers {
			if sum := theirs[p.instance].Sums[i]; sum != own && len(p.later) < ahead.MaxKeys {
				bySum[sum] = append(bySum[sum], p)
			}
		}
		for _, alike := range bySum {
			if err := c.compareSpan(ctx, span{scope, bounds[i], bounds[i+1]}, alike); err != nil {
				return err
			}
		}
	}

	for _, p := range peers {
		c.report.Compared = append(c.report.Compared, p.Name)
	}
	return nil
}

// compareSpan compares the store with nodes that have the same rows in a span. The first one lists them.
func (c *storeComparer) compareSpan(ctx context.Context, in span, alike []*peer) error {
	first := alike[0]
	isValid := func(a *answer) bool {
		return len(a.Keys) == len(a.Sums) && (a.Next == "" || keyOrder(a.Next, in.from) > 0)
	}

	for {
		// A node waits for a cut that it has not reached. What it receives meanwhile is in the bucket.
		q := question{Kind: askList, From: in.from, To: in.to, Cut: min(c.own.Cursor, first.Applied)}
		answers, err := c.askAll(ctx, q, alike[:1], isValid)
		if err != nil {
			return err
		}

		page := answers[first.instance]
		suspects, err := c.suspects(ctx, span{in.scope, in.from, cmp.Or(page.Next, in.to)}, page, alike)
		if err != nil {
			return err
		}
		if err := c.judgeAll(ctx, suspects, alike); err != nil || page.Next == "" {
			return err
		}
		in.from = page.Next
	}
}

// suspects returns the keys of a page that may be findings, each with the revision of the store's row or 0.
func (c *storeComparer) suspects(ctx context.Context, in span, page *answer, alike []*peer) ([]write, error) {
	theirs := map[string]uint64{}
	for i, key := range page.Keys {
		theirs[key] = page.Sums[i]
	}

	var suspects []write
	err := c.eachRow(ctx, in, func(storeKey []byte, revision, sum uint64) {
		key := store.NATSKey(storeKey)
		theirSum, isListed := theirs[key]
		delete(theirs, key)

		mayBeDeleted := func(p *peer) bool { return c.findingsFor(p, revision, 0) != nil }
		changed := isListed && theirSum != sum
		missing := !isListed && slices.ContainsFunc(alike, mayBeDeleted)
		differs := changed || missing
		if differs && revision != 0 { // an imported row may have no revision to compare
			suspects = append(suspects, write{Key: key, Revision: revision})
		}
	})

	for key := range theirs {
		suspects = append(suspects, write{Key: key})
	}
	slices.SortFunc(suspects, func(a, b write) int { return keyOrder(a.Key, b.Key) })
	return suspects, err
}

// findingsFor returns the node's list for a key with these revisions. It returns nil if the key is no finding, or if
// that list is full.
func (c *storeComparer) findingsFor(p *peer, ours, theirs uint64) *[]string {
	k := c.own
	k.Ours = ours
	k.Theirs = theirs
	k.Peer = p.received

	var list *[]string
	switch ahead.Judge(k) {
	case ahead.Later:
		list = &p.later
	case ahead.Unsure:
		list = &p.unsure
	}
	if list == nil || len(*list) == ahead.MaxKeys {
		return nil
	}
	return list
}

// judgeAll asks the first node for its revisions of the suspects, and records the findings of all nodes.
func (c *storeComparer) judgeAll(ctx context.Context, suspects []write, alike []*peer) error {
	for page := range c.pages(suspects) {
		q := question{Kind: askHeld}
		for _, s := range page {
			q.Keys = append(q.Keys, s.Key)
		}
		answers, err := c.askAll(ctx, q, alike[:1], func(a *answer) bool { return len(a.Held) == len(page) })
		if err != nil {
			return err
		}

		for i, theirs := range answers[alike[0].instance].Held {
			if err := c.judge(ctx, page[i], theirs, alike); err != nil {
				return err
			}
		}
	}
	return nil
}

func (c *storeComparer) judge(ctx context.Context, ours write, theirs held, alike []*peer) error {
	lacksRevision := theirs.Sum != 0 && theirs.Revision == 0
	if !theirs.Keeps || lacksRevision { // a confirmation leaves a table that drops evicted rows alone
		return nil
	}

	var lists []*[]string
	for _, p := range alike {
		if list := c.findingsFor(p, ours.Revision, theirs.Revision); list != nil {
			lists = append(lists, list)
		}
	}
	if len(lists) == 0 {
		return nil
	}

	// A change that the bucket still has, or has overwritten, reaches every node anyway.
	last, err := c.source.Bucket.Entry(ctx, ours.Key)
	if err != nil && !errors.Is(err, kv.ErrKeyNotFound) && !errors.Is(err, kv.ErrInvalidKey) {
		return fmt.Errorf("read key %q: %w", ours.Key, err)
	}
	if isInBucket := err == nil && last.Op != kv.OpAgedOut; isInBucket {
		return nil
	}

	for _, list := range lists {
		*list = append(*list, ours.Key)
	}
	return nil
}
