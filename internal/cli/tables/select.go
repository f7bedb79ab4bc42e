package tables

import (
	"errors"
	"slices"
	"strings"

	"github.com/typedfold/fold/internal/cli"
	runtime "github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/kv"
)

// Selection is the keys of a table in which some variables have given values.
type Selection struct {
	// Prefix is the whole tokens that the keys begin with, or the only key. It may be empty.
	Prefix string
	// Missing names the variables without a value.
	Missing []string
	// Leading is true if no missing variable comes before a given one.
	Leading bool

	table  *Table
	values []any // nil for a missing variable
	scope  kv.Scope
}

// Select returns the keys that match arguments such as tenant=acme.
func (t *Table) Select(pairs []string) (*Selection, error) {
	s := &Selection{table: t, values: make([]any, len(t.Schema.Vars)), Leading: true}
	for _, pair := range pairs {
		if err := s.set(pair); err != nil {
			return nil, err
		}
	}
	leading := 0
	for i, value := range s.values {
		switch {
		case value == nil:
			s.Missing = append(s.Missing, t.Schema.Vars[i].Name)
		case s.Missing == nil:
			leading++
		default:
			s.Leading = false
		}
	}
	var err error
	if s.Prefix, err = t.format(s.values[:leading]); err != nil {
		return nil, err
	}
	if len(s.Prefix) > runtime.MaxKeyBytes {
		return nil, cli.Usage("", "the key has %d bytes, at most %d", len(s.Prefix), runtime.MaxKeyBytes)
	}
	if s.Prefix != "" {
		s.scope, err = kv.Prefixes(s.Prefix)
	}
	return s, err
}

func (s *Selection) set(pair string) error {
	t := s.table
	var names []string
	for _, v := range t.Schema.Vars {
		names = append(names, v.Name)
	}
	name, text, ok := strings.Cut(pair, "=")
	i := slices.Index(names, name)
	switch {
	case names == nil:
		return cli.Usage("leave it out", "table %s has one row and no key fields, got %q", t.Name, pair)
	case !ok:
		return cli.Usage("the key fields are "+strings.Join(names, ", "), "expected FIELD=VALUE, got %q", pair)
	case i < 0:
		return cli.Usage(suggest(name, names, "the key fields are"), "table %s has no key field %q", t.Name, name)
	case s.values[i] != nil:
		return cli.Usage("give each field once", "key field %s is given twice", name)
	}
	value, err := parseVar(&t.Schema.Vars[i], text)
	if err == nil {
		_, err = writeVar(runtime.KeyWriter{}, &t.Schema.Vars[i], value).End()
		err = errors.Unwrap(err)
	}
	if err != nil {
		return cli.Usage("", "key field %s: %w", name, err)
	}
	s.values[i] = value
	return nil
}

// Whole reports whether every variable has a value, so that Prefix is a key.
func (s *Selection) Whole() bool { return len(s.Missing) == 0 }

// Scope returns the keys to list. It may include keys that Contains does not.
func (s *Selection) Scope() kv.Scope { return s.scope }

// Contains reports whether key is valid in the table, and has the given values. Under Prefix, that includes a key that
// nodes reject for its spelling, so that it can be listed, pruned and restored.
func (s *Selection) Contains(key string) bool {
	switch {
	case s.Whole():
		return key == s.Prefix
	case !strings.HasPrefix(key, s.Prefix) || kv.Reserved(key):
		return false
	}
	values, err := s.table.parseWith(key, readAnySpelling)
	return err == nil && slices.EqualFunc(s.values, values, func(want, got any) bool { return want == nil || want == got })
}
