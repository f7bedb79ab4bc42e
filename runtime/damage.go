package fold

import (
	"errors"

	"github.com/typedfold/fold/internal/capability"
	"github.com/typedfold/fold/internal/projection"
	"github.com/typedfold/fold/internal/store/layout"
	"github.com/typedfold/fold/runtime/store"
)

// damage returns the flag of the fold's store.
func (f *Fold) damage() *layout.DamageFlag {
	if served, ok := f.store.(*projection.Served); ok {
		return capability.Of(served.Store).Damage
	}
	return capability.Of(f.store).Damage
}

// noteDamage records damage that the store can't see itself: a record that does not parse, or a bad block in its export.
func (f *Fold) noteDamage(err error) {
	// The user's code may return the error of another store.
	users := errors.As(err, new(*HookError)) || errors.As(err, new(*ApplyError))
	if errors.Is(err, store.ErrCorrupt) && !users {
		f.damage().Set(err)
	}
}

// noteDamage records the error of a read if it shows damage, such as an index entry without its row.
func (t *table) noteDamage(err error) {
	if !errors.Is(err, store.ErrCorrupt) {
		return
	}
	s := t.store
	if t.served != nil {
		s = t.served.Store
	}
	capability.Of(s).Damage.Set(err)
}

// damageText returns StoreStatus.Damage.
func (f *Fold) damageText() string {
	if err := f.damage().Err(); err != nil {
		return firstLine(err.Error())
	}
	return ""
}
