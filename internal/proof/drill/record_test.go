//go:build unix

package drill

import (
	"fmt"
	"slices"
	"sync"
	"testing"
)

// rows maps keys to values.
type rows map[string]string

// absent is the value of a key that has no row.
const absent = ""

// record is the writer's own account of the bucket: the values that each key has had, beginning with absent.
// A write is recorded before it is sent, so no node is ever ahead of the record.
type record struct {
	mu      sync.Mutex
	history map[string][]string
}

// position holds, for each key, the index of the oldest value that a node may still serve.
type position map[string]int

func newRecord() *record { return &record{history: map[string][]string{}} }

func (r *record) set(key, value string) {
	r.mu.Lock()
	defer r.mu.Unlock()

	if r.history[key] == nil {
		r.history[key] = []string{absent}
	}
	r.history[key] = append(r.history[key], value)
}

// newest returns the last value of every key that was ever written.
func (r *record) newest() rows {
	r.mu.Lock()
	defer r.mu.Unlock()

	newest := rows{}
	for key, values := range r.history {
		newest[key] = values[len(values)-1]
	}
	return newest
}

// end returns the position of a node that has every write.
func (r *record) end() position {
	r.mu.Lock()
	defer r.mu.Unlock()

	end := position{}
	for key, values := range r.history {
		end[key] = len(values) - 1
	}
	return end
}

// advance moves a node's position up to the rows that it serves. A node may lag, but it must never go back, or serve
// what was not written. The error describes the keys for which it does.
func (r *record) advance(at position, got rows) error {
	r.mu.Lock()
	defer r.mu.Unlock()

	var wrong []string
	for key, values := range r.history {
		if i := slices.Index(values[at[key]:], got[key]); i >= 0 {
			at[key] += i
		} else {
			wrong = append(wrong, fmt.Sprintf("%s is %.12q, want one of %.12q", key, got[key], values[at[key]:]))
		}
	}
	for key := range got {
		if r.history[key] == nil {
			wrong = append(wrong, key+" was never written")
		}
	}

	if len(wrong) == 0 {
		return nil
	}
	slices.Sort(wrong)
	return fmt.Errorf("%d keys differ from the record, such as %v", len(wrong), wrong[:min(len(wrong), 5)])
}

func TestRecordAllowsOnlyLag(t *testing.T) {
	r := newRecord()
	r.set("kept", "1")
	r.set("deleted", "1")
	at := r.end()
	r.set("kept", "2")
	r.set("deleted", absent)

	for _, step := range []struct {
		what string
		got  rows
		ok   bool
	}{
		{"a node that lags", rows{"kept": "1", "deleted": "1"}, true},
		{"a node that has caught up", rows{"kept": "2"}, true},
		{"a deleted row that is back", rows{"kept": "2", "deleted": "1"}, false},
		{"an older value", rows{"kept": "1"}, false},
		{"a missing row", rows{}, false},
		{"an unknown row", rows{"kept": "2", "other": "1"}, false},
	} {
		if err := r.advance(at, step.got); (err == nil) != step.ok {
			t.Errorf("%s: got the error %v, want accepted = %v", step.what, err, step.ok)
		}
	}
}
