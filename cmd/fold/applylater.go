package main

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"slices"
	"strings"

	"github.com/typedfold/fold/internal/cli/tables"
	"github.com/typedfold/fold/internal/fold/write/plan"
	"github.com/typedfold/fold/internal/row/rowcodec"
	"github.com/typedfold/fold/runtime/kv"
)

// applied describes what an apply has left at a key, as the words of $applied in an undo file. It has digests
// instead of a revision, since an undo gives a row a new revision, and the undo file of the job before must still
// apply then. It is empty in the files of earlier versions.
type applied []string

// The words of an applied that are no digests.
const (
	appliedDelete = "deleted"
	appliedTTL    = "ttl"
)

// appliedBy returns what a change leaves. The digest of its bytes holds under another schema too, and that of its
// content after a write of the status.
func appliedBy(t *tables.Table, c *plan.Change) applied {
	if c.Kind == plan.Delete {
		return applied{appliedDelete}
	}
	words := applied{digestOf(c.New.Bytes)}.and(applied{contentDigest(t, c.Key, c.New)})
	if c.New.TTL > 0 {
		words = append(words, appliedTTL)
	}
	return words
}

func (w applied) String() string { return strings.Join(w, " ") }

// and returns w with the words of other that it lacks.
func (w applied) and(other applied) applied {
	for _, word := range other {
		if !slices.Contains(w, word) {
			w = append(w, word)
		}
	}
	return w
}

func digestOf(content []byte) string {
	sum := sha256.Sum256(content)
	return hex.EncodeToString(sum[:12])
}

// contentDigest depends neither on a row's status, nor on how a writer has encoded its fields.
func contentDigest(t *tables.Table, key string, v plan.Value) string {
	m, err := decodeValue(t, key, v)
	if err != nil {
		return digestOf(v.Bytes)
	}
	content, err := t.Codec.Content(m, v.At(key))
	if err != nil {
		return digestOf(v.Bytes)
	}
	return digestOf(content)
}

// isOverwritten reports whether a key's last message is a later change than w. Neither a status nor an expiry is one.
// mayBeEvicted is true if the bucket may have evicted a row there, which no node has reported.
func (w applied) isOverwritten(t *tables.Table, key string, last *plan.Stored, mayBeEvicted bool) bool {
	has := func(word string) bool { return slices.Contains(w, word) }
	switch {
	case len(w) == 0:
		return false
	case last.Op == kv.OpPurge:
		return true
	case last.Op == kv.OpDelete:
		return !has(appliedDelete)
	case !last.Exists():
		return !has(appliedDelete) && !has(appliedTTL) && !mayBeEvicted
	case last.TTL > 0 && !has(appliedTTL), last.TTL <= 0 && has(appliedTTL) && !t.Schema.OutlivesTTLs:
		return true
	}
	return !has(digestOf(last.Bytes)) && !has(contentDigest(t, key, last.Value))
}

// spareLaterChanges makes the plan leave out the rows of undo files that someone has changed since their apply.
func (a *applying) spareLaterChanges(ctx context.Context) error {
	if a.f.overwrite || len(a.in.applied) == 0 {
		return nil
	}
	evicted, err := mayHaveEvicted(ctx, a.bucket)
	a.in.request.Spares = func(row int, t *rowcodec.Table, last *plan.Stored) bool {
		if t == nil {
			return false
		}
		mayBeEvicted := !a.in.nodes.SawAll() && mayBeKept(t.Schema, last.Op, evicted)
		return a.in.applied[row].isOverwritten(a.in.tables[t.Schema], a.in.request.Rows[row].Key, last, mayBeEvicted)
	}
	return err
}

// noteLaterChanges sets notUndone if the plan leaves out such rows.
func (a *applying) noteLaterChanges() {
	if later := a.plan.Spared; len(later) > 0 {
		a.notUndone = failure("correct the skipped rows yourself, or add --overwrite to undo their later changes too",
			"the change is not fully undone: %s changed after the apply: %s",
			counted(len(later), "row has", "rows have"), fit(later, 400))
	}
}

// newlySpared returns the keys that a second plan leaves out, and the first did not.
func (a *applying) newlySpared(second *plan.Plan) []string {
	before := map[string]bool{}
	for _, key := range a.plan.Spared {
		before[key] = true
	}
	return slices.DeleteFunc(second.Spared, func(key string) bool { return before[key] })
}
