package fold

import (
	"context"
	"fmt"
	"io"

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
