package fold

import (
	"fmt"
	"slices"
	"sync/atomic"

	"google.golang.org/protobuf/proto"

	"github.com/typedfold/fold/internal/row/derive"
	"github.com/typedfold/fold/internal/row/resident"
)

// Derived reads the values that a function computes from a table's rows. It is for the module's root package.
type Derived[K Key, T any] struct{ d derivation }

// NewDerived returns the values of f, and the options that make a fold compute them. It is for the module's root package.
func NewDerived[K Key, V proto.Message, T any](table *Desc[K, V], f func(V) (T, error)) (*Derived[K, T], TableConfig) {
	d := new(Derived[K, T])
	d.d.compute = func(row proto.Message) (any, error) { return f(row.(V)) }
	return d, ForTable(table, &d.d)
}

// Get returns the value of the row at k. A nil d has no values.
//
//go:noinline
func (d *Derived[K, T]) Get(k K) (value T, ok bool) {
	from := d.source()
	if from == nil {
		return value, false
	}
	untyped, ok := from.valueOf(findResident(from.table, k))
	value, _ = untyped.(T) // fails for a nil interface, which is the zero T
	return value, ok
}

// All yields each key with its value, in no particular order.
func (d *Derived[K, T]) All(yield func(K, T) bool) {
	from := d.source()
	if from == nil {
		return
	}
	for _, e := range from.table.residentEntries() {
		untyped, ok := from.valueOf(e.Value)
		value, _ := untyped.(T)
		if ok && !yield(*e.Key.(*K), value) {
			return
		}
	}
}

func (d *Derived[K, T]) source() *derivedSource {
	if d == nil {
		return nil
	}
	return d.d.source.Load()
}

// residentEntries returns all resident rows, with no part of an atomic batch without the rest.
func (t *table) residentEntries() (all []*resident.Entry) {
	t.gate.Read(func() { all = t.residents.AppendAll(all[:0]) })
	return all
}

// derivation is a Derived without type parameters.
type derivation struct {
	compute derive.Func
	// owner is the table of the fold that computes the values. It is set when that fold begins to start.
	owner atomic.Pointer[table]
	// source is set once the owner has the values of its stored rows. Until then reads get those of the previous owner.
	source atomic.Pointer[derivedSource]
}

func (d *derivation) applyTable(o *tableOptions) {
	o.resident = true
	if !slices.Contains(o.derivations, d) {
		o.derivations = append(o.derivations, d)
	}
}

// derivedSource is where the values of a derivation are.
type derivedSource struct {
	table    *table
	position int // in derivedRow.values
}

// valueOf returns the value in a result of findResident.
func (s *derivedSource) valueOf(held any) (any, bool) {
	row, ok := held.(*derivedRow)
	if !ok || row.failure != nil {
		return nil, false
	}
	return row.values[s.position], true
}

// claimDerivations makes the tables the owners of their derivations, until the fold is closed or its start fails.
func (b *Builder) claimDerivations() error {
	for _, t := range b.tables {
		for _, d := range t.derivations {
			owner := d.owner.Load()
			inUse := owner != nil && !owner.shut.Load()
			if inUse || !d.owner.CompareAndSwap(owner, t) {
				return fmt.Errorf("a derived value of table %s is in use by another DB; close that first, or call fold.Derive for each DB", t.Name)
			}
		}
	}
	return nil
}

// releaseDerivations undoes claimDerivations if the start has failed with *err.
func (b *Builder) releaseDerivations(err *error) {
	if *err == nil {
		return
	}
	for _, t := range b.tables {
		for _, d := range t.derivations {
			d.owner.CompareAndSwap(t, nil)
		}
	}
}
