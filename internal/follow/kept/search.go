package kept

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/typedfold/fold/runtime/kv"
)

// questionBytes limits the keys of one question. A server's max_payload is rarely lower than 64 KiB.
const questionBytes = 32 << 10

// ErrNoAnswer means that no node has answered a question.
var ErrNoAnswer = errors.New("no node has told which evicted rows it keeps")

const (
	// RowsOfComplete is the group that answers a Question for a scope without a doubt, and RowsOfAny that of all its
	// nodes.
	RowsOfComplete, RowsOfAny = "rows-0", "rows-any"
	// RowsOfScopes is under the series of the whole bucket. One node of each narrower scope gets its questions.
	RowsOfScopes = "rows-scoped"
	// KeepsHeader has the key patterns of the tables whose evicted rows the sender of a Question keeps.
	KeepsHeader = "Fold-Keeps"
)

// Nodes are the running nodes of a bucket, as a process reaches them that lacks their rows. The bulk.Log of a NATS
// bucket implements it.
type Nodes interface {
	// HasLimit reports whether the bucket evicts by age or by size. It sends no request once the bucket is open.
	HasLimit(ctx context.Context) (bool, error)
	// HasKeeper reports whether a node or a marker says that there are kept rows. It asks once for each connection.
	HasKeeper(ctx context.Context) bool
	// Asker returns a function that asks the nodes which follow a log, and drop none of the tables with these key
	// patterns. Its error matches ErrNoAnswer if none answers, or if the user may not ask.
	Asker(log kv.LogInfo, tables []string) Ask
	// Pause follows a question that has taken some time to fail, and returns the log's markers. For a time that
	// depends on what the question has cost, Paused returns those too.
	Pause(ctx context.Context, log kv.LogInfo, failure error, took time.Duration) (Markers, error)
	Paused() (_ Markers, isPaused bool)
}

// Search finds the old rows with some keys and under some prefixes. Each page may come from another node.
type Search struct {
	Old
	Keys, Prefixes []string
}

// Ask sends a question to one node.
type Ask func(context.Context, *Question) (Answer, error)

// Run passes each answer to visit.
func (s Search) Run(ctx context.Context, ask Ask, visit func(Answer)) error {
	// Sorted, the keys of one scope are together.
	for keys := slices.Compact(slices.Sorted(slices.Values(s.Keys))); len(keys) > 0; {
		q := &Question{Old: s.Old, Keys: FirstKeys(keys)}
		a, err := ask(ctx, q)
		if err != nil {
			return err
		}
		visit(a)

		answered := q.KeysUpTo(a.Last)
		if answered == 0 {
			return ErrNoAnswer
		}
		keys = keys[answered:]
	}

	for _, prefix := range s.Prefixes {
		for q := (&Question{Old: s.Old, Prefix: prefix}); ; {
			a, err := ask(ctx, q)
			if err != nil {
				return err
			}
			visit(a)
			if a.Last == "" {
				break
			}
			q.After = a.Last
		}
	}
	return nil
}

// FirstKeys returns as many keys as fit in a question, and at least one.
func FirstKeys(keys []string) []string {
	size := 0
	for i, key := range keys {
		if size += len(key) + len(`"",`); i > 0 && size > questionBytes {
			return keys[:i]
		}
	}
	return keys
}

// KeysUpTo returns how many of the question's keys an answer covers that ends with the key last, or is whole for "".
func (q *Question) KeysUpTo(last string) int {
	if last == "" {
		return len(q.Keys)
	}
	return slices.Index(q.Keys, last) + 1
}
