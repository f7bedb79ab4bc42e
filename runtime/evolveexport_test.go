package fold

import (
	"github.com/typedfold/fold/runtime/repair"
	"github.com/typedfold/fold/runtime/store"
)

// SetRefoldRows sets the number of rows that a refold reads in one batch.
func (b *Builder) SetRefoldRows(n int) { b.refoldRows = n }

// Fits reports whether an artifact fits a fold of these tables.
func (b *Builder) Fits(artifact store.Snapshot) (repair.Fit, error) {
	return newTableSink(b.tables, b.store, Events{}).fits(artifact)
}

// OptionsOf returns the options of c, for Register.
func OptionsOf(c TableConfig) []TableOption { return c.opts }
