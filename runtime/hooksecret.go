package fold

import (
	"context"

	"google.golang.org/protobuf/proto"

	"github.com/typedfold/fold/internal/row/secret"
	"github.com/typedfold/fold/runtime/store"
)

// scrubRows is the most rows that are decoded at once to scrub the error of a Load hook.
const scrubRows = 1024

// scrub hides the secrets of the events' new and old rows in an error of the Apply hook.
func (h *hookRun) scrub(err error, events ...rawEvent) error {
	if !h.t.HasSecrets() {
		return err
	}
	var rows []proto.Message
	for _, e := range events {
		row, _ := e.value.(proto.Message)
		old, _ := h.oldOf(int(e.at)) // the hook could not read it either
		rows = append(rows, row, old)
	}
	return secret.Scrub(err, rows...)
}

// scrubLoad hides the secrets of the table's rows in g in an error of the Load hook.
func (t *table) scrubLoad(ctx context.Context, g store.Getter, failure error) error {
	if !t.HasSecrets() {
		return failure
	}
	var rows []proto.Message
	for r, err := range (&view{t, g}).all(context.WithoutCancel(ctx)).each {
		if err != nil { // the hook got no further either
			break
		}
		rows = append(rows, r.value.(proto.Message))
		if len(rows) == scrubRows {
			failure, rows = secret.Scrub(failure, rows...), rows[:0]
		}
	}
	return secret.Scrub(failure, rows...)
}
