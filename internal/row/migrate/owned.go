package migrate

import "github.com/typedfold/fold/runtime/store"

// MetaOwned, followed by the full name of a table's message, holds the name of its owner field. It is for commands that have a
// store and no schema. It is not a line of the schema record, because older versions refuse lines that they don't know.
const MetaOwned = "owned."

// appendOwned appends the ops that bring the MetaOwned records of the tables up to date.
func (m *Migration) appendOwned(ops []store.Op) ([]store.Op, error) {
	for _, t := range m.Tables {
		name, field := MetaOwned+string(t.Codec.Schema.Message), ""
		if owner := t.Codec.Schema.Owner; owner != nil {
			field = string(owner.Name())
		}
		stored, err := store.Meta(m.Store, name)
		if err != nil {
			return nil, err
		}
		if string(stored) != field {
			ops = append(ops, store.Op{Key: store.MetaKey(name), Value: []byte(field), Delete: field == ""})
		}
	}
	return ops, nil
}
