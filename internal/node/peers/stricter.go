package peers

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/typedfold/fold/internal/follow/follower"
	"github.com/typedfold/fold/internal/follow/kept"
	"github.com/typedfold/fold/runtime/store"
)

// This file lets a new store find out that its release would lose rows which the running nodes serve.

// tablesQuestion has a digest of the schema of each of the asker's tables, by the table's full name. Its answer has the
// schemas that differ.
type (
	tablesQuestion map[string]string
	tablesAnswer   struct {
		Name    string            `json:"name"`
		Schemas map[string]string `json:"schemas,omitempty"`
	}
)

func (n *node) tableDigests() tablesQuestion {
	digests := tablesQuestion{}
	for _, t := range n.f.KeptTables() {
		name, schema := t.Losses.Schema()
		digests[name] = digestOf(schema)
	}
	return digests
}

func (n *node) answerTables(q tablesQuestion) tablesAnswer {
	a := tablesAnswer{Name: n.name(), Schemas: map[string]string{}}
	for _, t := range n.f.KeptTables() {
		name, schema := t.Losses.Schema()
		if digest, isShared := q[name]; isShared && digest != digestOf(schema) {
			a.Schemas[name] = schema
		}
	}
	return a
}

// peerTables is what a new store has heard of its peers' tables.
type peerTables struct {
	mu      sync.Mutex // guards answers
	answers []tablesAnswer
	// conflict is the latest one, and conflictAt when it was found.
	conflict   error
	conflictAt time.Time
}

// askForTables collects the answers in the background, so that no start waits for the last one. The result is closed
// at the first answer, or once there can be none.
func (x *filler) askForTables(ctx context.Context) <-chan struct{} {
	heard, hear := context.WithCancel(ctx)
	asked := askReadyNodes(x.JS.Conn(), x.Bucket, x.tablesGroup(), x.tableDigests())
	go func() {
		defer hear()
		_, _ = asked.Ask(ctx, func(text []byte) bool { // silence and a denial stop nobody
			var a tablesAnswer
			if json.Unmarshal(text, &a) == nil && len(a.Schemas) > 0 {
				x.tables.mu.Lock()
				x.tables.answers = append(x.tables.answers, a)
				x.tables.mu.Unlock()
			}
			hear()
			return false
		})
	}()
	return heard.Done()
}

// compareTables returns a *conflictError while a ready peer reads a table in a way that the loaded store can't.
func (x *filler) compareTables(ctx context.Context) error {
	p := &x.tables
	p.mu.Lock()
	answers := p.answers
	p.answers = nil
	p.mu.Unlock()

	for _, a := range answers {
		for _, t := range x.f.KeptTables() {
			name, _ := t.Losses.Schema()
			if change := t.Losses.Conflict(ctx, a.Schemas[name]); change != "" {
				p.conflict, p.conflictAt = &conflictError{table: name, peer: a.Name, change: change}, time.Now()
			}
		}
	}
	if time.Since(p.conflictAt) >= aloneAfter { // until then, the peer may be reconnecting
		return nil
	}
	x.askForTables(ctx)
	return p.conflict
}

// conflictError means that a peer's table differs in a breaking way.
type conflictError struct{ table, peer, change string }

func (e *conflictError) Error() string {
	const text = "table %s differs in a breaking way from that of a ready node (%s), so this node would miss or " +
		"misread its rows: %s"
	return fmt.Sprintf(text, e.table, nameOfPeer(e.peer), e.change)
}

// Hint returns advice for the operator.
func (*conflictError) Hint() string {
	return "revert the change, or declare the new schema as a second message with its own keys and copy the rows to " +
		"it; if the bucket's rows already suit this release, as in a rollback, pass the table's description to " +
		"fold.AllowRejectedRows, or stop the nodes with the other schema"
}

// compareVerdicts tells each table of a new store how many of the rows that its schema rejects the peers accept. It
// asks only if so many are rejected that the answer matters. It makes one try, since silence must not stop a new node.
func (x *filler) compareVerdicts(ctx context.Context, a *follower.Attempt) {
	var offers []*kept.Offer
	hasAsked := false
	for _, t := range x.f.KeptTables() {
		var rejected uint64
		err := x.eachUnserved(ctx, t.Prefix, func(key string) (bool, error) {
			if t.Owns(key) && t.Losses.Counts(key) {
				rejected++
			}
			return true, nil
		})
		if err != nil || !t.Losses.WouldBar(ctx, rejected) { // the fold reports a store that fails
			continue
		}
		sample, err := x.sampleUnserved(ctx, t, rejected)
		if err != nil {
			continue
		}

		if !hasAsked {
			never := func(*kept.Offer) bool { return false }
			offers, _, _ = x.peers().offers(ctx, offerQuestion{Prefixes: x.scope, AsOf: a.AsOf}, never)
			hasAsked = true
		}
		verdicts, keys := kept.NewVerdicts(sample), slices.Sorted(maps.Keys(sample))
		for _, o := range offers {
			// A peer stores the values of a table that it lacks, but has not judged them.
			if slices.Contains(o.Kept, kept.Shape(t.Pattern)) {
				_ = askForKeys(keysUnder(o.Prefixes, keys), func(q *kept.PageQuestion) (*kept.Page, error) {
					q.AsOf, q.Bytes = a.AsOf, verdictPage
					page, err := x.peers().page(ctx, o.Peer, q)
					if err == nil {
						verdicts.Add(page)
					}
					return page, err
				})
			}
		}
		t.Losses.Note(ctx, verdicts.Lost(rejected))
	}
}

// verdictPage is the size of the pages with the sample.
const verdictPage = 128 << 10

// sampleUnserved returns the revisions of evenly spaced keys among the table's rejected ones, whose number is given.
func (x *filler) sampleUnserved(ctx context.Context, t kept.Table, rejected uint64) (map[string]uint64, error) {
	sample, stride := map[string]uint64{}, (rejected+kept.SampleKeys-1)/kept.SampleKeys
	var seen uint64
	err := x.eachUnserved(ctx, t.Prefix, func(key string) (bool, error) {
		if !t.Owns(key) || !t.Losses.Counts(key) {
			return true, nil
		}
		if seen++; seen%stride != 0 {
			return true, nil
		}
		newest, _, err := store.RowHeader(x.f.Store(), key)
		sample[key] = newest.Version.Seq()
		return true, err
	})
	return sample, err
}
