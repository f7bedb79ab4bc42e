package fold

import (
	"context"
	"fmt"
	"io"
	"slices"

	"github.com/typedfold/fold/internal/fold/rowcodec"
	"github.com/typedfold/fold/internal/fold/secret"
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
		prefix := store.AppendKey(nil, store.SpaceRejected, t.Schema.Prefix())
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
	err := store.EachValue(ctx, g, prefix, func(key, stored []byte) error {
		rej, err := parseRejection(stored)
		if err != nil {
			return err
		}
		if err := change(rej); err != nil {
			return err
		}
		value, err := rej.AppendBinary(nil)
		if !slices.Equal(value, stored) {
			ops = append(ops, store.Op{Key: slices.Clone(key), Value: value})
		}
		return err
	})
	return ops, err
}

// scrubStored removes the secrets of a key's newest value, and of its last accepted one, from its rejection.
func (t *table) scrubStored(g store.Getter, rej *Rejection) error {
	if !t.owns(rej.Key) {
		return nil
	}
	var v store.Value
	defer v.Release()
	for _, space := range [...]store.Space{store.SpaceData, store.SpaceAccepted} {
		v.Release()
		if found, err := g.Get(store.AppendKey(nil, space, rej.Key), &v); err != nil || !found {
			return err
		}
		rec, err := store.ParseRecord(v.Bytes)
		if err != nil {
			return err
		}
		m, err := t.DecodeNew(rec.Value, rec.ContentType)
		if err != nil && space == store.SpaceData && rej.Code == ValueDecode {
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
