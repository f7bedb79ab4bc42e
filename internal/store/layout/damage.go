package layout

import (
	"context"
	"sync"
	"sync/atomic"

	"github.com/typedfold/fold/runtime/store"
)

// DamageFlag holds the first damage that was found in a store. It is safe for concurrent use. A nil DamageFlag is never set.
type DamageFlag struct {
	report func(error)
	once   sync.Once
	err    atomic.Pointer[error]
	onSet  atomic.Pointer[func()]
}

// NewDamageFlag returns a flag that passes the first damage to report.
func NewDamageFlag(report func(error)) *DamageFlag { return &DamageFlag{report: report} }

// Set records err unless the flag is set. It returns after the report, since the caller may exit next.
func (f *DamageFlag) Set(err error) {
	if f != nil {
		f.once.Do(func() {
			f.err.Store(&err)
			f.report(err)
			if wake := f.onSet.Load(); wake != nil {
				go (*wake)() // the caller may hold any lock
			}
		})
	}
}

// OnSet has a later Set call wake, in a goroutine of its own.
func (f *DamageFlag) OnSet(wake func()) {
	if f != nil {
		f.onSet.Store(&wake)
	}
}

// Err returns the damage, or nil.
func (f *DamageFlag) Err() error {
	if f == nil || f.err.Load() == nil {
		return nil
	}
	return *f.err.Load()
}

// Scan reads every key and value, and returns the first error.
func Scan(ctx context.Context, g store.Getter) error {
	return store.Each(ctx, g, store.IterOptions{}, func(it store.Iterator) (bool, error) {
		_, err := it.Value()
		return true, err
	})
}
