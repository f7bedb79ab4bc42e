package journal

import (
	"slices"
	"strings"
	"time"

	"github.com/typedfold/fold/internal/follow/kept"
	"github.com/typedfold/fold/internal/store/layout"
	"github.com/typedfold/fold/runtime/protocol"
	"github.com/typedfold/fold/runtime/store"
)

// Table describes a table whose changes are recorded.
type Table struct {
	Pattern string `json:"pattern"`
	// Prefix is the literal beginning of its keys.
	Prefix string `json:"prefix"`
	// Drops is as in Entry.
	Drops bool `json:"drops,omitempty"`
	// Added is set by the Writer if the journal lacks the table's changes before that moment.
	Added protocol.Moment `json:"added,omitzero"`
}

// Matches reports whether a key has the literals and the length of the pattern.
func (t *Table) Matches(key string) bool { return kept.Matches(t.Pattern, key) }

func (t *Table) among(patterns []string) bool {
	return slices.ContainsFunc(patterns, func(p string) bool { return shape(p) == shape(t.Pattern) })
}

// Ending has the tables of a store that keep evicted rows, but not beyond a row's own TTL.
type Ending []Table

// EndingOf returns them as the store's last program has recorded them.
func EndingOf(g store.Getter) (Ending, error) {
	patterns, err := layout.EndsWithTTL(g)
	var all Ending
	for _, pattern := range patterns {
		all = append(all, Table{Pattern: pattern})
	}
	return all, err
}

// Ends reports whether the row at key goes when a TTL ends. ttl is not positive for a row without one.
func (e Ending) Ends(key string, ttl time.Duration) bool { return ttl > 0 && tableOf(e, key) != nil }

// tableOf returns the first table that matches a key, or nil.
func tableOf(tables []Table, key string) *Table {
	for i := range tables {
		if t := &tables[i]; strings.HasPrefix(key, t.Prefix) && t.Matches(key) {
			return t
		}
	}
	return nil
}

// shape returns a pattern with NATS wildcards for its variables, whose names may change between releases.
func shape(pattern string) string {
	var b strings.Builder
	for {
		literal, rest, found := strings.Cut(pattern, "{")
		b.WriteString(literal)
		if !found {
			return b.String()
		}
		var name string
		name, pattern, _ = strings.Cut(rest, "}")
		if strings.HasSuffix(name, "...") {
			b.WriteByte('>')
		} else {
			b.WriteByte('*')
		}
	}
}

// Former returns the table of a key that only an earlier program had, or nil. Its changes must still be added: a rollback
// may bring the table back, or may be what removed it.
func (w *Writer) Former(key string) *Table { return tableOf(w.former, key) }

// adoptTables continues the tables of the last header. It erases the entries of those that are excluded now.
func (w *Writer) adoptTables(last *header) error {
	rest := slices.Clone(last.Tables)
	for i := range w.cfg.Tables {
		t := &w.cfg.Tables[i]
		j := slices.IndexFunc(rest, func(e Table) bool { return e.Pattern == t.Pattern })
		if j < 0 {
			j = slices.IndexFunc(rest, func(e Table) bool { return shape(e.Pattern) == shape(t.Pattern) && !w.configured(e.Pattern) })
		}
		if j >= 0 {
			t.Added = rest[j].Added
			rest = slices.Delete(rest, j, j+1)
		} else if !slices.Contains(w.cfg.Empty, t.Pattern) || t.among(last.Excluded) { // a new, empty table has missed nothing
			t.Added = protocol.Moment{Revision: w.now.Cursor, UnixNano: max(w.now.unixNano, time.Now().UnixNano())}
		}
	}
	for _, t := range rest {
		if !t.among(w.cfg.Excluded) {
			w.former = append(w.former, t)
		}
	}
	w.cfg.Tables = append(w.cfg.Tables, w.former...)
	if len(w.former) < len(rest) {
		return w.eraseExcluded()
	}
	return nil
}

func (w *Writer) configured(pattern string) bool {
	return slices.ContainsFunc(w.cfg.Tables, func(t Table) bool { return t.Pattern == pattern })
}

func (w *Writer) eraseExcluded() error {
	for _, s := range w.segments {
		data, err := w.files.read(s.number)
		if err != nil {
			return err
		}
		rest := without(data, records(data), func(e *Entry) bool { return w.cfg.Excludes(e.Key) })
		if rest == nil {
			continue
		}
		s.size = int64(len(rest))
		if err := w.files.replace(s.number, rest); err != nil {
			return err
		}
	}
	return nil
}
