package fold

import (
	"slices"

	"github.com/typedfold/fold/internal/row/index"
	"github.com/typedfold/fold/runtime/kv"

	foldv1 "github.com/typedfold/fold/gen/go/fold/v1"
)

// rejectPattern returns the rejection of u for one of its patterns.
func (c *codec) rejectPattern(u *kv.Update, bad *index.PatternError) *Rejection {
	return &Rejection{Code: Validation, Table: c.Name, Key: u.Key, Field: bad.Field, Revision: u.Version.Seq(), Err: bad}
}

// forPattern reports whether r is a result of rejectPattern. The value has then passed all other checks. r may be nil.
func (r *Rejection) forPattern() bool {
	if r == nil {
		return false
	}
	_, ok := r.Err.(*index.PatternError)
	return ok
}

// halts reports whether the rejection stops the fold. An invalid pattern never stops a projection, since the record that
// wrote it can't be replaced.
func (r *rejectedUpdate) halts() bool {
	t := r.table.Schema
	if t.From != "" && r.rej.forPattern() {
		return false
	}
	return t.OnReject == foldv1.OnReject_ON_REJECT_HALT && r.rej.Err != errReplaced
}

// rejectedForPattern returns a function that reports whether an invalid pattern is all that is wrong with a put. It returns
// nil if no table has patterns.
func (k *tableSink) rejectedForPattern() func(*kv.Update) bool {
	if !slices.ContainsFunc(k.tables, func(t *table) bool { return t.patterns != nil }) {
		return nil
	}
	return func(u *kv.Update) bool {
		t := k.table(u.Key)
		if t == nil {
			return false
		}
		_, rej := t.parsePut(u, t.newKey())
		return rej.forPattern()
	}
}
