package index

import (
	"fmt"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/typedfold/fold/internal/row/resident"
	"github.com/typedfold/fold/internal/row/rowcodec"
)

// Matcher makes one match among rows that are in no store. It uses the index of a resident table.
type Matcher struct {
	index *Resident
	name  string
	tuple []byte
}

// NewMatcher returns a matcher without rows for the named index. exact has a value for each field before the patterns.
func NewMatcher(c *rowcodec.Table, name string, exact []protoreflect.Value) (*Matcher, error) {
	m := &Matcher{index: NewResident(c), name: name}
	if m.index == nil {
		return nil, fmt.Errorf("table %s has no index with patterns", c.Name)
	}
	x := m.index.table
	at, err := x.longest(name)
	if err != nil {
		return nil, err
	}
	x.list, m.index.indexes = x.list[at:at+1], m.index.indexes[at:at+1]

	for i, v := range exact {
		if i > 0 {
			m.tuple = append(m.tuple, '.')
		}
		f, ok := &x.list[0].fields[i], false
		if m.tuple, ok = f.append(m.tuple, f.fromValue(v)); !ok {
			return nil, fmt.Errorf("field %s: the value is out of range", f.Name)
		}
	}
	m.tuple = Tuple(m.tuple)
	return m, nil
}

// Add adds a row that nodes accept. id stands for it in the result of Match.
func (m *Matcher) Add(key string, row proto.Message, id int) {
	m.index.Load(key, row, Row{Key: &id, Value: id})
}

// Match returns the rows whose patterns match q, in the order of Table.Match.
func (m *Matcher) Match(q *Query) (ids []int) {
	m.index.All(new(resident.Gate), m.name, m.tuple, q, func(row Row) bool {
		ids = append(ids, row.Value.(int))
		return true
	})
	return ids
}
