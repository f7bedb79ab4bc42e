package foldhttp

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"strconv"
	"time"
	"unicode/utf8"

	"github.com/typedfold/fold/internal/row/rowcodec"
	"github.com/typedfold/fold/internal/store/layout"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/store"
)

// Row is a key with its newest raw value.
type Row struct {
	Key         string    `json:"key"`
	Value       []byte    `json:"value"`
	ContentType string    `json:"content_type,omitempty"`
	Revision    uint64    `json:"revision,string"`
	Time        time.Time `json:"time,omitzero"`
	// Rejected is true if the table rejected Value. Accepted is then the last accepted value, or nil. Reads return
	// that unless its derived value fails.
	Rejected bool `json:"rejected,omitempty"`
	Accepted *Row `json:"accepted,omitempty"`
	// Code, Field and Detail say why Value was rejected, as in RejectedKey.
	Code   string `json:"code,omitempty"`
	Field  string `json:"field,omitempty"`
	Detail string `json:"detail,omitempty"`
	// Unconfirmed is true if the key may have been deleted; see runtime.Fold.Unconfirmed.
	Unconfirmed bool `json:"unconfirmed,omitempty"`
	// Secret is true if the key's table has a field with debug_redact. Value is complete nevertheless.
	Secret bool `json:"secret,omitempty"`
}

// RowQuery selects the rows that meet all of its conditions. Its zero value selects every row.
type RowQuery struct {
	// Prefix is the beginning of the keys.
	Prefix string
	// Filter is a NATS filter of the keys, such as route.*.shop.
	Filter string
	// Rejected and Unconfirmed select only the rows in which those fields are true.
	Rejected, Unconfirmed bool
}

func parseRowQuery(v url.Values) RowQuery {
	return RowQuery{
		Prefix: v.Get("prefix"), Filter: v.Get("filter"),
		Rejected: v.Get("rejected") == "true", Unconfirmed: v.Get("unconfirmed") == "true",
	}
}

func (q RowQuery) values() url.Values {
	return url.Values{
		"prefix": {q.Prefix}, "filter": {q.Filter},
		"rejected": {strconv.FormatBool(q.Rejected)}, "unconfirmed": {strconv.FormatBool(q.Unconfirmed)},
	}
}

func (q RowQuery) passesFilter(key string) bool {
	return q.Filter == "" || rowcodec.MatchesFilter(q.Filter, key)
}

// selects tests a row whose key has the prefix.
func (q RowQuery) selects(row *Row) bool {
	hasMarks := (row.Rejected || !q.Rejected) && (row.Unconfirmed || !q.Unconfirmed)
	return hasMarks && q.passesFilter(row.Key)
}

// eachCandidate calls f with the keys that q may select, and their records. The rejected and the unconfirmed keys are
// listed in spaces of their own, so finding them reads no other row.
func (q RowQuery) eachCandidate(ctx context.Context, g store.Getter, f func(key string, record []byte) error) error {
	listed := store.AppendKey(nil, store.SpaceData, q.Prefix)
	switch {
	case q.Rejected:
		listed = layout.RejectionPrefix(q.Prefix)
	case q.Unconfirmed:
		listed = store.AppendKey(nil, store.SpaceUnconfirmed, q.Prefix)
	}
	return store.EachValue(ctx, g, listed, func(storeKey, value []byte) error {
		key := store.NATSKey(storeKey)
		if !q.passesFilter(key) {
			return nil
		}
		if isRecord := !q.Rejected && !q.Unconfirmed; isRecord {
			return f(key, value)
		}
		record, err := layout.Newest(g, key)
		if err != nil || record == nil { // a projection's rejected record has no row
			return err
		}
		return f(key, record)
	})
}

// ScanRows calls f with each row of a store or snapshot whose key begins with prefix, in key order. The values are valid
// until f returns.
func ScanRows(ctx context.Context, g store.Getter, prefix string, f func(Row) error) error {
	return RowQuery{Prefix: prefix}.Scan(ctx, g, f)
}

// Scan is ScanRows for the rows that q selects.
func (q RowQuery) Scan(ctx context.Context, g store.Getter, f func(Row) error) error {
	marked, err := store.HasAny(g, store.SpaceUnconfirmed)
	if err != nil {
		return err
	}
	secrets, err := rowcodec.LoadSecretKeys(ctx, g)
	if err != nil {
		return err
	}
	return q.eachCandidate(ctx, g, func(key string, record []byte) error {
		row, err := parseRow(key, record)
		if err == nil && marked {
			row.Unconfirmed, err = store.IsUnconfirmed(g, row.Key)
		}
		if err != nil || !q.selects(row) {
			return err
		}
		row.Secret = secrets.Contains(row.Key)
		if !row.Rejected {
			return f(*row)
		}
		if err := row.readReason(g); err != nil {
			return fmt.Errorf("key %q: %w", row.Key, err)
		}
		accepted, _, err := layout.LastGood(g, row.Key)
		if accepted != nil && err == nil {
			row.Accepted, err = parseRow(row.Key, accepted)
		}
		if err != nil {
			return err
		}
		if accepted != nil {
			row.Accepted.Secret = row.Secret
		}
		return f(*row)
	})
}

// readReason sets Code, Field and Detail.
func (r *Row) readReason(g store.Getter) error {
	stored, err := layout.Rejection(g, r.Key)
	var rej runtime.Rejection
	if err == nil && rej.UnmarshalBinary(stored) == nil { // a damaged reason does not keep anyone from saving the row
		r.Code, r.Field, r.Detail = rej.Code.String(), rej.Field, rej.Detail()
	}
	return err
}

func parseRow(key string, record []byte) (*Row, error) {
	r, err := store.ParseRecord(record)
	if err != nil {
		return nil, fmt.Errorf("key %q: %w", key, err)
	}
	row := &Row{Key: key, Value: r.Value, ContentType: r.ContentType, Revision: r.Version.Seq(), Rejected: r.Rejected}
	if r.UnixNano > 0 {
		row.Time = time.Unix(0, r.UnixNano).UTC()
	}
	return row, nil
}

// rowsLine is a line of /rows. The last one has End or Error.
type rowsLine struct {
	Row *Row `json:"row,omitempty"`
	// RawKey is set if the key is not UTF-8, which a JSON string can't hold.
	RawKey []byte   `json:"raw_key,omitempty"`
	End    *rowsEnd `json:"end,omitempty"`
	Error  string   `json:"error,omitempty"`
}

type rowsEnd struct {
	Rows     uint64 `json:"rows"`
	Revision uint64 `json:"revision,string"`
}

func serveRows(w http.ResponseWriter, r *http.Request, f *runtime.Fold) {
	snap, err := f.Snapshot()
	if err != nil {
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
		return
	}
	defer func() { _ = snap.Close() }()
	w.Header().Set("Content-Type", "application/x-ndjson")
	enc, last := json.NewEncoder(w), rowsLine{End: &rowsEnd{Revision: snap.Cursor().Revision()}}
	err = parseRowQuery(r.URL.Query()).Scan(r.Context(), snap.Raw(), func(row Row) error {
		line := rowsLine{Row: &row}
		if !utf8.ValidString(row.Key) {
			line.RawKey = []byte(row.Key)
		}
		last.End.Rows++
		return enc.Encode(line)
	})
	if err != nil {
		last = rowsLine{Error: err.Error()}
	}
	_ = enc.Encode(last) // the client notices a missing line
}
