package gate

import (
	"context"

	"github.com/typedfold/fold/internal/fold/write/unique"
)

// IndexedTable is a table whose rows can have duplicates or twins, and that a node has whole.
type IndexedTable struct {
	// Identity is that of its indexes.
	Identity string
	// Answer answers a query once the node has settled a revision. For 0 it goes by the rows as they are.
	Answer func(ctx context.Context, asOf uint64, q *Query) (Answer, error)
	// Taken is the same for a writer that lacks the table. It is nil if the table has no unique index.
	Taken func(ctx context.Context, q *unique.Question) (unique.Answer, error)
}

// IndexedTables is embedded by a fold, under a name that is not exported. It lets the fold answer commands without a
// method that users would see.
type IndexedTables struct{ all []IndexedTable }

// NewIndexedTables retains all.
func NewIndexedTables(all []IndexedTable) IndexedTables { return IndexedTables{all} }

func (t *IndexedTables) indexed() []IndexedTable { return t.all }

// Indexed returns the tables of a value that embeds IndexedTables.
func Indexed(node interface{ indexed() []IndexedTable }) []IndexedTable { return node.indexed() }
