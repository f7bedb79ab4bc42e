package foldhttp

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"strconv"

	"github.com/typedfold/fold/runtime/foldprom"
	"github.com/typedfold/fold/runtime/store"
)

// maxRejected is the highest limit that /rejected accepts.
const maxRejected = 10_000

// Rejected is the body of /rejected.
type Rejected struct {
	Keys []RejectedKey `json:"keys"`
	// More is true if the limit left keys out.
	More bool `json:"more"`
}

// RejectedKey is a fold.Rejection.
type RejectedKey struct {
	Fold  string `json:"fold"`
	Table string `json:"table"`
	Key   string `json:"key"`
	Field string `json:"field,omitempty"`
	// Record is the number of a projection's record, which has no table and no key.
	Record   *uint64 `json:"record,omitempty,string"`
	Code     string  `json:"code"`
	Revision uint64  `json:"revision,string"`
	// Detail is the error of the decoder, validator, hook or derived value. It may quote the value, except for its secrets.
	Detail string `json:"detail,omitempty"`
}

func (v view) serveRejected(w http.ResponseWriter, r *http.Request) {
	limit, err := strconv.Atoi(cmp.Or(r.URL.Query().Get("limit"), "100"))
	if err != nil || limit < 1 || limit > maxRejected {
		http.Error(w, fmt.Sprintf("limit must be a number from 1 to %d", maxRejected), http.StatusBadRequest)
		return
	}
	list, err := v.rejected(r.Context(), limit, v.targets()...)
	if err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
		return
	}
	writeJSON(w, list)
}

func (v view) rejected(ctx context.Context, limit int, targets ...foldprom.Target) (Rejected, error) {
	list := Rejected{Keys: []RejectedKey{}}
	for _, t := range targets {
		for r, err := range t.Fold.Rejected(ctx) {
			if errors.Is(err, store.ErrClosed) {
				break
			} else if err != nil {
				return list, fmt.Errorf("%s: %w", t.Name, err)
			}
			if list.More = len(list.Keys) == limit; list.More {
				return list, nil
			}
			k := RejectedKey{Fold: t.Name, Table: r.Table, Key: r.Key, Field: r.Field, Code: r.Code.String(), Revision: r.Revision}
			if r.Key == "" {
				k.Record = new(r.Revision - 1)
			}
			if r.Err != nil {
				k.Detail = r.Err.Error()
			}
			list.Keys = append(list.Keys, k)
		}
	}
	return list, nil
}
