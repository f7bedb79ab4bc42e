package index

import (
	"bytes"
	"slices"

	"github.com/typedfold/fold/internal/row/rowcodec"
)

// Uniques reads the values that rows have in a table's unique indexes. It is for one goroutine.
type Uniques struct {
	table   *Table
	scratch rowcodec.Scratch
	set     entrySet
}

// NewUniques returns nil if the table has no unique index.
func NewUniques(c *rowcodec.Table) (*Uniques, error) {
	x, err := Compile(c, nil)
	if err != nil || x == nil {
		return nil, err
	}
	if x.list = slices.DeleteFunc(x.list, func(ix index) bool { return !ix.Unique }); len(x.list) == 0 {
		return nil, nil
	}
	return &Uniques{table: x}, nil
}

// Each calls visit with each unique value of a row. The tuples of two indexes never equal each other. A tuple is valid during the call.
func (u *Uniques) Each(key string, value []byte, contentType string, visit func(index string, tuple []byte)) {
	row := rowcodec.Row{Exists: true}
	row.Value, row.ContentType = value, contentType
	u.table.entries(&u.set, &u.scratch, key, &row)
	for i := range u.set.len() {
		entry := u.set.at(i)
		for j := range u.table.list {
			ix := &u.table.list[j]
			if n, ok := ix.tupleLen(entry); ok && bytes.HasPrefix(entry, ix.prefix) {
				visit(ix.Name, entry[:n])
			}
		}
	}
}
