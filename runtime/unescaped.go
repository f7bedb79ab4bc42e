package fold

import (
	"slices"
	"strings"

	"github.com/typedfold/fold/internal/fold/follower"
	"github.com/typedfold/fold/runtime/keyenc"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/schema"
	"github.com/typedfold/fold/runtime/store"
)

// This file reports a delete that was meant for a row, but has its key without the escapes. Tools such as
// "nats kv purge" succeed for any key, so nothing else shows that the row is still served.

// warnOfMissedDeletes logs at most one such delete a minute.
func (k *tableSink) warnOfMissedDeletes(b *follower.Batch) {
	p := parsedOf(b)
	for _, positions := range [][]int32{p.unparsed, p.unmatched} {
		for _, at := range positions {
			k.warnIfMissed(&b.Updates[at])
		}
	}

	// Some names, such as user_1 and xyz-corp, are also the escaped form of another name.
	for _, t := range k.tables {
		events := t.partOf(b).events
		for i := range events {
			if events[i].foundNoRow {
				k.warnIfMissed(&b.Updates[events[i].at])
			}
		}
	}
}

func (k *tableSink) warnIfMissed(u *kv.Update) {
	if !u.Op.Removes() || !k.stats.warnMissedDelete.isDue() {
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
