package unique

import (
	"context"
	"encoding/json"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/typedfold/fold/internal/row/index"
	"github.com/typedfold/fold/internal/row/schema"
)

// This file asks a node that has the whole table whether a value is taken, for a writer that lacks some of the rows.

// maxWritten limits the rows that NoteWritten remembers.
const maxWritten = 10_000

// Table is the part of a Memo that is about one table.
type Table struct {
	*Listing
	group string
	// HasWarned is for the caller.
	HasWarned atomic.Bool

	mu       sync.Mutex
	askAfter time.Time
	written  map[string]Row
	// abandoned has the times at which the open questions began whose callers have stopped waiting.
	abandoned []time.Time
}

// Row has the unique values that a row has at a revision.
type Row struct {
	Revision uint64
	Values   []index.Value
	// Deadline is set by the caller of NoteWritten, in Unix nanoseconds. It is 0 if the row has none.
	Deadline int64
}

// Table returns what is known of the table with some indexes.
func (m *Memo) Table(x *index.Table, of *schema.Table) *Table {
	t, ok := m.tables.Load(x)
	if !ok {
		t, _ = m.tables.LoadOrStore(x, &Table{Listing: m.NewListing(x, of), group: TakenGroup(x.Identity())})
	}
	return t.(*Table)
}

// Written returns the last write of a key that NoteWritten has recorded, or the zero value.
func (t *Table) Written(key string) Row {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.written[key]
}

// NoteWritten records a row that no node of this process will have, so that its next put needs no claim.
func (t *Table) NoteWritten(key string, row Row) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.written == nil || len(t.written) >= maxWritten {
		t.written = map[string]Row{}
	}
	if t.written[key].Revision < row.Revision {
		t.written[key] = row
	}
}

// TakenGroup returns the group of the nodes that answer a Question about the indexes with an identity.
func TakenGroup(identity string) string { return "taken-" + digest([]byte(identity)) }

// Question asks a node which values other rows have. It is sent in JSON.
type Question struct {
	// AsOf is the revision that the node must have settled first.
	AsOf   uint64   `json:"as_of,string"`
	Tuples [][]byte `json:"tuples"`
	// Rewritten has the keys of the rows that don't count.
	Rewritten []string `json:"rewritten"`
}

// Answer does not say which rows those are, since they may be another tenant's.
type Answer struct {
	// IsTaken has an element for each tuple. It is empty if the node can't tell.
	IsTaken []bool `json:"taken"`
}

// A question goes to up to askedNodes that can't tell. The next one then waits for pauseIfUnfit.
const askedNodes, pauseIfUnfit = 3, time.Second

// A node that is well may take leastWait to answer, or slowAfter if it is distant or busy.
const leastWait, slowAfter = 25 * time.Millisecond, 250 * time.Millisecond

// Ask returns Answer.IsTaken, or nil if no node has answered lately.
//
// It waits for half of the time that ctx has left, since the write needs the rest, but for leastWait at least. The
// question then stays open. Once it is older than slowAfter, further calls ask none until it shows whether the node was
// silent or only slow. So one call with a short deadline does not make the others list the table.
func (t *Table) Ask(ctx context.Context, q Question) []bool {
	t.mu.Lock()
	isSlow := func(began time.Time) bool { return time.Since(began) >= slowAfter }
	isPaused := slices.ContainsFunc(t.abandoned, isSlow) || time.Now().Before(t.askAfter)
	t.mu.Unlock()
	if isPaused {
		return nil
	}

	var halfway <-chan time.Time
	if deadline, ok := ctx.Deadline(); ok {
		halfway = time.After(max(time.Until(deadline)/2, leastWait))
	}
	began, answer := time.Now(), make(chan []bool, 1)
	go func() { answer <- t.ask(context.WithoutCancel(ctx), q) }()
	select {
	case isTaken := <-answer:
		return isTaken
	case <-ctx.Done():
	case <-halfway:
	}

	t.mu.Lock()
	defer t.mu.Unlock()
	t.abandoned = append(t.abandoned, began)
	go func() {
		<-answer
		t.mu.Lock()
		defer t.mu.Unlock()
		i := slices.Index(t.abandoned, began)
		t.abandoned = slices.Delete(t.abandoned, i, i+1)
	}()
	return nil
}

// ask is Ask without a deadline. If no node can tell, it sets askAfter.
func (t *Table) ask(ctx context.Context, q Question) []bool {
	question, _ := json.Marshal(q) // none of its types can fail
	pause := pauseIfUnfit
	for range askedNodes {
		text, silence := t.log.AskNode(ctx, t.group, question)
		var answer Answer
		if json.Unmarshal(text, &answer) != nil {
			pause = silence
			break
		}
		if len(answer.IsTaken) == len(q.Tuples) {
			t.dropIfUnused()
			return answer.IsTaken
		}
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.askAfter = time.Now().Add(pause)
	return nil
}
