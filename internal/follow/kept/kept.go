package kept

import (
	"time"

	"github.com/typedfold/fold/internal/store/layout"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/store"
)

// Row is the newest value of a key in a store.
type Row struct {
	Key         string `json:"key"`
	Value       []byte `json:"value,omitempty"`
	ContentType string `json:"content_type,omitempty"`
	Revision    uint64 `json:"revision,string"`
	UnixNano    int64  `json:"unix_nano,string"`
	// TTL is the value's own, if the store has recorded one.
	TTL time.Duration `json:"ttl,omitempty,string"`
	// Unconfirmed is true if the node may have missed a change of the row.
	Unconfirmed bool `json:"unconfirmed,omitempty"`
}

// Read returns the row at key, or nil. The rows up to the revision unmarkedTo are unconfirmed even without a mark.
func Read(g store.Getter, key string, unmarkedTo uint64) (*Row, error) {
	marked, err := store.IsUnconfirmed(g, key) // first, since a repair corrects the row as it clears the mark
	if err != nil {
		return nil, err
	}
	raw, err := layout.Newest(g, key)
	if raw == nil {
		return nil, err
	}
	row, err := rowOf(key, raw)
	if err != nil {
		return nil, err
	}

	row.Unconfirmed = marked || row.Revision <= unmarkedTo
	if row.TTL, err = store.TTLOf(g, key, row.Revision); err != nil {
		return nil, err
	}
	return &row, nil
}

// rowOf returns the row of an encoded record, without what the store has beside that. Its value aliases raw.
func rowOf(key string, raw []byte) (Row, error) {
	r, err := store.ParseRecord(raw)
	return rowOfRecord(key, r), err
}

func rowOfRecord(key string, r store.Record) Row {
	return Row{Key: key, Value: r.Value, ContentType: r.ContentType, Revision: r.Version.Seq(), UnixNano: r.UnixNano}
}

// Update returns the put that the bucket had.
func (r *Row) Update() kv.Update {
	return kv.Update{
		Op: kv.OpPut, Key: r.Key, Value: r.Value, ContentType: r.ContentType,
		Version: kv.Revision(r.Revision), UnixNano: r.UnixNano, TTL: r.TTL,
	}
}

// Age returns how old the value is at a time of the server.
func (r *Row) Age(now time.Time) time.Duration { return now.Sub(time.Unix(0, r.UnixNano)) }
