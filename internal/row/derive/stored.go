package derive

import (
	"github.com/typedfold/fold/internal/row/rowcodec"
	"github.com/typedfold/fold/internal/store/layout"
	"github.com/typedfold/fold/runtime/store"
)

// WithheldRow returns the row that is withheld for a key, if any.
func WithheldRow(g store.Getter, key string) (rowcodec.Row, error) {
	record, ok, err := layout.WithheldRecord(g, key)
	return rowcodec.Row{Record: record, Exists: ok}, err
}
