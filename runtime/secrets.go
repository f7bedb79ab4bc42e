package runtime

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync"

	"google.golang.org/protobuf/proto"

	"github.com/typedfold/fold/internal/fold/projection"
	"github.com/typedfold/fold/internal/fold/reconcile"
	"github.com/typedfold/fold/internal/fold/write/plan"
	"github.com/typedfold/fold/internal/row/rowcodec"
	"github.com/typedfold/fold/internal/row/secret"
	"github.com/typedfold/fold/internal/store/layout"
	"github.com/typedfold/fold/runtime/store"
)

// recordSecrets notes in the store which tables have secrets, and removes those from the stored rejections. An older
// version, or a schema without debug_redact, may have stored them.
func (b *Builder) recordSecrets(ctx context.Context) error {
	var ops []store.Op
	for _, t := range b.tables {
		name, filter := rowcodec.MetaSecret+string(t.Schema.Message), t.SecretFilter()
		stored, err := store.Meta(b.store, name)
		if err != nil {
			return err
		}
		if string(stored) != filter {
			ops = append(ops, store.Op{Key: store.MetaKey(name), Value: []byte(filter), Delete: filter == ""})
		}
		if !t.HasSecrets() {
			continue
		}
		prefix := layout.RejectionPrefix(t.Schema.Prefix())
		ops, err = appendReasons(ctx, ops, b.store, prefix, func(rej *Rejection) error { return t.scrubStored(b.store, rej) })
		if err != nil {
			return fmt.Errorf("rejections of table %s: %w", t.Name, err)
		}
	}
	if len(ops) == 0 {
		return nil
	}
	return b.store.Apply(ctx, &store.Batch{Ops: ops}, b.store.Cursor())
}

// appendReasons calls change with each stored rejection under prefix, and appends the ops that store the changed ones.
func appendReasons(ctx context.Context, ops []store.Op, g store.Getter, prefix []byte, change func(*Rejection) error) ([]store.Op, error) {
	return layout.AppendRewrites(ctx, ops, g, prefix, func(stored []byte) ([]byte, error) {
		rej, err := parseRejection(stored)
		if err != nil {
			return nil, err
		}
		if err := change(rej); err != nil {
			return nil, err
		}
		return rej.AppendBinary(nil)
	})
}

// scrubStored removes the secrets of a key's newest value, and of its last accepted one, from its rejection.
func (t *table) scrubStored(g store.Getter, rej *Rejection) error {
	if !t.owns(rej.Key) {
		return nil
	}
	for i, read := range []func(store.Getter, string) ([]byte, error){layout.Newest, layout.Accepted} {
		encoded, err := read(g, rej.Key)
		if err != nil || encoded == nil {
			return err
		}
		rec, err := store.ParseRecord(encoded)
		if err != nil {
			return err
		}
		m, err := t.DecodeNew(rec.Value, rec.ContentType)
		if isNewest := i == 0; err != nil && isNewest && rej.Code == ValueDecode {
			rej.Err = err
			return nil
		}
		rej.Err = secret.Scrub(rej.Err, m)
	}
	return nil
}

// Format implements fmt.Formatter. It prints the fields of c without the values that are marked debug_redact.
func (c PlannedChange[K, V]) Format(f fmt.State, verb rune) {
	type fields PlannedChange[K, V] // without this method
	text := fmt.Sprintf(fmt.FormatString(f, verb), fields(c))
	_, _ = io.WriteString(f, secret.ScrubText(text, c.Old, c.New)) // to fmt's buffer
}

// scrubRows is the most rows that are decoded at once to scrub the error of a Load hook.
const scrubRows = 1024

// scrub hides the secrets of the events' new and old rows in an error of the Apply hook.
func (h *hookRun) scrub(err error, events ...rawEvent) error {
	if !slices.ContainsFunc(h.tables, (*table).HasSecrets) {
		return err
	}
	var rows []proto.Message
	for _, e := range events {
		row, _ := e.value.(proto.Message)
		old, _ := h.oldOf(int(e.at)) // the hook could not read it either
		rows = append(rows, row, old)
		if o := h.origins[e.at]; o.u.Op == OpPut { // the hook may have changed row
			written, _ := o.t.DecodeRecord(o.u.Key, rowcodec.RowOf(o.u).Record)
			rows = append(rows, written)
		}
	}
	return secret.Scrub(err, rows...)
}

// scrubLoad hides the secrets of the table's rows in g in an error of the Load hook.
func (t *table) scrubLoad(ctx context.Context, g store.Getter, failure error) error {
	if !t.HasSecrets() {
		return failure
	}
	var rows []proto.Message
	for r, err := range (&view{t: t, snap: g}).all(context.WithoutCancel(ctx)).each {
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

// metaScrubbed names the meta record of a projection whose set-aside records have no secrets in their reasons.
const metaScrubbed = "scrubbed"

// hideEarlierReasons removes the reasons that were stored before a projection had secrets. They can't be scrubbed, since
// the store does not hold the records.
func (b *ProjectionBuilder) hideEarlierReasons(ctx context.Context, s store.Store) error {
	labels, err := layout.ReadLabels(s)
	if err != nil || labels.Bucket != "" && labels.Bucket != b.b.name { // checkStore refuses it
		return err
	}
	hasSecrets := b.codec.HasSecrets() || slices.ContainsFunc(b.b.tables, (*table).HasSecrets)
	mark, err := store.Meta(s, metaScrubbed)
	if err != nil || hasSecrets == (mark != nil) {
		return err
	}
	ops := []store.Op{{Key: store.MetaKey(metaScrubbed), Value: []byte{1}, Delete: !hasSecrets}}
	if hasSecrets {
		ops, err = appendReasons(ctx, ops, s, []byte{byte(projection.SpaceSetAside)}, func(rej *Rejection) error {
			rej.Err = errors.New("the reason was removed, since it may have quoted a secret")
			return nil
		})
		if err != nil {
			return err
		}
	}
	return s.Apply(ctx, &store.Batch{Ops: ops}, s.Cursor())
}

// noteSecrets remembers a row that apply has read or written, if it can hold a secret.
func (t *txTable) noteSecrets(m proto.Message) {
	if t.HasSecrets() {
		t.tx.secrets = append(t.tx.secrets, m)
	}
}

// scrub hides the secrets of the current record, and of the rows that apply has used for it.
func (a *recordApplier) scrub(err error) error {
	return secret.Scrub(err, append(a.tx.secrets, a.value)...)
}
