package kept

import (
	"context"
	"errors"
	"slices"
)

// questionBytes limits the keys of one question. A server's max_payload is rarely lower than 64 KiB.
const questionBytes = 32 << 10

// ErrNoAnswer means that no node has answered a question.
var ErrNoAnswer = errors.New("no node has told which evicted rows it keeps")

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
