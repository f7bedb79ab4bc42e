package fold

import (
	"context"
	"fmt"
	"slices"
	"sync"

	"google.golang.org/protobuf/proto"

	"github.com/typedfold/fold/internal/fold/plan"
	"github.com/typedfold/fold/internal/fold/reconcile"
	"github.com/typedfold/fold/internal/row/secret"
)

// maxUsedRows bounds the memory of a call that lists a large table.
const maxUsedRows = 256

// usedRows has copies of the last rows with secrets that a function of Reconcile has read or written.
type usedRows struct {
	mu   sync.Mutex
	rows []proto.Message
}

// usedRowsKey is the key of the *usedRows in the function's context.
type usedRowsKey struct{}

// callHidingSecrets calls f. The text of a failure lacks the secrets of given, and of the rows that f has used with its context.
func callHidingSecrets(ctx context.Context, given []proto.Message, f func(context.Context) error) reconcile.Result {
	used := new(usedRows)
	describe := func(err error) string {
		text := fmt.Sprint(err)
		used.mu.Lock()
		defer used.mu.Unlock()
		return secret.ScrubText(text, slices.Concat(given, used.rows)...)
	}
	return reconcile.Call(func() error { return f(context.WithValue(ctx, usedRowsKey{}, used)) }, describe)
}

// noteSecrets adds a row, which may be nil, to the usedRows of ctx. It does not search ctx for a table without secrets.
func (c *codec) noteSecrets(ctx context.Context, row any) {
	if row == nil || !c.HasSecrets() {
		return
	}
	used, ok := ctx.Value(usedRowsKey{}).(*usedRows)
	if !ok {
		return
	}
	used.mu.Lock()
	defer used.mu.Unlock()
	if len(used.rows) == maxUsedRows {
		used.rows = used.rows[1:]
	}
	used.rows = append(used.rows, proto.Clone(row.(proto.Message)))
}

// notePlannedSecrets is noteSecrets for the rows before and after a plan's changes.
func (w *writer) notePlannedSecrets(ctx context.Context, c *codec, p *plan.Plan) {
	if !c.HasSecrets() || ctx.Value(usedRowsKey{}) == nil {
		return
	}
	for i := range p.Changes {
		before, after, _ := w.decodeChange(&p.Changes[i], c.newKey())
		c.noteSecrets(ctx, before)
		c.noteSecrets(ctx, after)
	}
}
