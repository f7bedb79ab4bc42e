package index

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/typedfold/fold/internal/fold/rowcodec"
	"github.com/typedfold/fold/runtime/store"
)

// Patterns returns the indexes of a table that find the longest match, or nil if it has none. The result works on decoded
// rows only.
func Patterns(c *rowcodec.Table) *Table {
	x, _ := newTable(c, nil)
	if x.list = slices.DeleteFunc(x.list, func(ix index) bool { return !ix.Longest() }); len(x.list) == 0 {
		return nil
	}
	return x
}

// CheckPatterns returns the first field of a row that holds an invalid pattern, and what is wrong with it. x may be nil.
func (x *Table) CheckPatterns(key string, m proto.Message) (field string, err error) {
	if x == nil {
		return "", nil
	}
	source := valueSource{message: m.ProtoReflect()}
	for i := range x.list {
		for _, f := range x.list[i].fields[x.list[i].exact:] {
			elements := 1
			if f.Repeated {
				elements = f.elements(source.message)
			}
			for e := range elements {
				if v, ok := f.read(key, source, e); ok {
					if _, err := appendPattern(nil, f.Match, v.text); err != nil {
						return f.Name, err
					}
				}
			}
		}
	}
	return "", nil
}

// longest returns the position of the named index, which must find the longest match. x may be nil.
func (x *Table) longest(name string) (int, error) {
	i, err := x.named(name)
	if err == nil && !x.list[i].Longest() {
		err = fmt.Errorf("index %q of table %s has no patterns", name, x.codec.Name)
	}
	return i, err
}

// appendExact appends the tuple of the exact fields as entries have it.
func appendExact(dst, tuple []byte) []byte {
	if len(tuple) == 0 {
		return dst
	}
	return append(append(dst, tuple...), 0)
}

// Match calls f with the NATS key of each row that has the tuple and whose patterns match q, until f returns false. The
// most specific patterns come first, and equal ones in key order. g must not change meanwhile. x may be nil.
func (x *Table) Match(ctx context.Context, g store.Getter, name string, tuple []byte, q Query, f func(key string) (bool, error)) (err error) {
	i, err := x.longest(name)
	if err != nil {
		return err
	}
	m := storedMatch{ctx: ctx, table: x, ix: &x.list[i], g: g, query: q, f: f}
	if m.ix.elements >= m.ix.exact {
		m.seen = map[string]bool{}
	}
	prefix := appendExact(append(make([]byte, 0, 256), m.ix.prefix...), tuple)
	bounds := store.WithPrefix(slices.Clone(prefix))
	bounds.Reverse = true
	if m.it, err = g.Iter(bounds); err != nil {
		return err
	}
	defer func() { err = cmp.Or(err, m.it.Err(), m.it.Close()) }()
	_, err = m.patterns(prefix, m.ix.exact)
	return err
}

// storedMatch is one lookup in a store.
type storedMatch struct {
	ctx   context.Context
	table *Table
	ix    *index
	g     store.Getter
	it    store.Iterator // in reverse
	query Query
	seen  map[string]bool // nil unless a row can have several patterns
	f     func(key string) (bool, error)
}

// patterns visits the matching patterns of a field among the entries with a prefix. It seeks the last entry up to a
// candidate. If that has another pattern, no pattern longer than their common prefix matches, so it skips those.
func (m *storedMatch) patterns(prefix []byte, field int) (more bool, err error) {
	if field == len(m.ix.fields) {
		return m.rows(prefix)
	}
	kind := m.ix.fields[field].Match
	token := m.query.append(make([]byte, 0, 64), kind)
	for n := len(token); n >= 0; {
		if err := m.ctx.Err(); err != nil {
			return false, err
		}
		if !m.it.SeekTo(append(append(prefix, token[:n]...), 0, 0xFF)) || !bytes.HasPrefix(m.it.Key(), prefix) {
			return m.it.Err() == nil, nil
		}
		found, _, _ := bytes.Cut(m.it.Key()[len(prefix):], []byte{0})
		common := 0
		for common < min(n, len(found)) && found[common] == token[common] {
			common++
		}
		if common == len(found) {
			if more, err := m.patterns(append(append(prefix, found...), 0), field+1); !more || err != nil {
				return false, err
			}
			common--
		}
		n = atMost(kind, token, min(common, n-1))
	}
	return true, nil
}

// rows visits the entries that have a whole tuple. The iterator is at the last of them, which is usually the only one.
func (m *storedMatch) rows(tuple []byte) (more bool, err error) {
	last := m.table.RowKey(m.it.Key(), len(tuple))
	if !m.it.Next() || !bytes.HasPrefix(m.it.Key(), tuple) {
		if err := m.it.Err(); err != nil {
			return false, err
		}
		return m.row(last)
	}
	err = store.Each(m.ctx, m.g, store.WithPrefix(tuple), func(it store.Iterator) (_ bool, err error) {
		more, err = m.row(m.table.RowKey(it.Key(), len(tuple)))
		return more, err
	})
	return more, err
}

func (m *storedMatch) row(key string) (more bool, err error) {
	if m.seen[key] {
		return true, nil
	}
	if m.seen != nil {
		m.seen[key] = true
	}
	return m.f(key)
}
