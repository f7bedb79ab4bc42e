// Package damage records that an open store is damaged. The store and its fold both find damage, and the fold reports it.
package damage

import (
	"context"
	"sync"
	"sync/atomic"

	"github.com/typedfold/fold/runtime/store"
)

// MarkName is the file in a store's directory that holds the first damage found while the store was open.
const MarkName = "damage-found"

// AsideName is the folder with the last damaged store. It is inside the store's directory, which may be a mount point.
const AsideName = "damaged-store"

// Flag holds the first damage that was found in a store. It is safe for concurrent use. A nil Flag is never set.
type Flag struct {
	report func(error)
	once   sync.Once
	err    atomic.Pointer[error]
}

// NewFlag returns a flag that passes the first damage to report.
func NewFlag(report func(error)) *Flag { return &Flag{report: report} }

// Set records err unless the flag is set. It returns after the report, since the caller may exit next.
func (f *Flag) Set(err error) {
	if f != nil {
		f.once.Do(func() {
			f.err.Store(&err)
			f.report(err)
		})
	}
}

// Err returns the damage, or nil.
func (f *Flag) Err() error {
	if f == nil || f.err.Load() == nil {
		return nil
	}
	return *f.err.Load()
}

// Source is embedded by a store that has a flag. It adds nothing to the store's API.
type Source struct{ flag *Flag }

// NewSource returns the source of f.
func NewSource(f *Flag) Source { return Source{f} }

func (s *Source) damageFlag() *Flag { return s.flag }

// Of returns the flag of a store, or nil if it has none.
func Of(s store.Store) *Flag {
	if s, ok := s.(interface{ damageFlag() *Flag }); ok {
		return s.damageFlag()
	}
	return nil
}

// Scan reads every key and value, and returns the first error.
func Scan(ctx context.Context, g store.Getter) error {
	return store.Each(ctx, g, store.IterOptions{}, func(it store.Iterator) (bool, error) {
		_, err := it.Value()
		return true, err
	})
}
