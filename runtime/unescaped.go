package runtime

import (
	"slices"
	"strings"

	"github.com/typedfold/fold/internal/follow/follower"
	"github.com/typedfold/fold/internal/row/keyenc"
	"github.com/typedfold/fold/internal/row/schema"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/store"
)

// This file reports a delete that was meant for a row, but has its key without the escapes. Tools such as
// "nats kv purge" succeed for any key, so nothing else shows that the row is still served.

// maxMissedDeleteChecks bounds the deletes of one batch whose rows are looked up, so that a mass delete of absent rows
// stays cheap.
const maxMissedDeleteChecks = 16

// warnOfMissedDeletes logs at most one such delete a minute.
func (k *tableSink) warnOfMissedDeletes(b *follower.Batch) {
	checks := 0
	check := func(at int32) {
		u := &b.Updates[at]
		if checks == maxMissedDeleteChecks || !u.Op.Removes() || u.Reason == ReasonMaxAge {
			return
		}
		if slices.ContainsFunc(k.tables, func(t *table) bool { return mayLackEscapes(t.Schema, u.Key) }) {
			checks++
			k.warnIfMissed(u)
		}
	}

	// These come first, since they are more likely to be mistakes.
	p := parsedOf(b)
	for _, positions := range [][]int32{p.unparsed, p.unmatched} {
		for _, at := range positions {
			check(at)
		}
	}

	// Some names, such as user_1 and xyz-corp, are also the escaped form of another name.
	for _, t := range k.tables {
		events := t.partOf(b).events
		for i := range events {
			if events[i].foundNoRow {
				check(events[i].at)
			}
		}
	}
}

// mayLackEscapes reports whether escaping may turn a key into another key of a table. It does not allocate for tokens
// of ordinary length.
func mayLackEscapes(t *schema.Table, key string) bool {
	var buf [128]byte
	pattern, isInPrefix := t.Pattern, true

	for token := range strings.SplitSeq(key, ".") {
		if len(pattern) == 0 { // a value has a dot
			return true
		}

		if pattern[0].Var >= 0 {
			isInPrefix = false
			if len(keyenc.AppendESC(buf[:0], token)) != len(token) {
				return true
			}
		} else if isInPrefix && token != pattern[0].Literal {
			return false
		}
		pattern = pattern[1:]
	}
	return false
}

func (k *tableSink) warnIfMissed(u *kv.Update) {
	if !k.stats.warnMissedDelete.isDue() {
		return
	}

	if t, key := k.rowMeantBy(u.Key, u.Version.Seq()); t != nil && k.stats.warnMissedDelete.allow() {
		k.log.Warn("fold: a delete or purge has missed its row, since the row's key is escaped",
			"table", t.Name, "deleted_key", u.Key, "row_key", key,
			"hint", "repeat it with row_key, or use fold delete; check similar deletes too, since not all are logged")
	}
}

// rowMeantBy returns a row from before a revision whose key is the escaped form of key. The table is nil if there is
// none.
func (k *tableSink) rowMeantBy(key string, revision uint64) (*table, string) {
	for _, t := range k.tables {
		for _, escaped := range escapedKeys(t.Schema, key) {
			row, ok, err := store.RowHeader(k.store, escaped)
			if err == nil && ok && row.Version.Seq() < revision {
				return t, escaped
			}
		}
	}
	return nil, ""
}

// escapedKeys returns the keys of a table whose values are spelled as in key. One of the values may have dots.
func escapedKeys(t *schema.Table, key string) (keys []string) {
	tokens := strings.Split(key, ".")
	dots := len(tokens) - len(t.Pattern)
	if dots < 0 || !strings.HasPrefix(key, t.Prefix()) {
		return nil
	}

	isEscaped := func(i int) bool { return t.Pattern[i].Var >= 0 && t.Vars[t.Pattern[i].Var].Enc == keyenc.EncESC }
	for dotted := range t.Pattern {
		if !isEscaped(dotted) {
			continue
		}

		value := strings.Join(tokens[dotted:dotted+dots+1], ".")
		values := slices.Concat(tokens[:dotted], []string{value}, tokens[dotted+dots+1:])
		for i := range values {
			if isEscaped(i) {
				values[i] = string(keyenc.AppendESC(nil, values[i]))
			}
		}

		if escaped := strings.Join(values, "."); escaped != key && !slices.Contains(keys, escaped) {
			keys = append(keys, escaped)
		}
	}
	return keys
}
