package fold

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/typedfold/fold/internal/fold/plan"
	"github.com/typedfold/fold/internal/row/index"
	"github.com/typedfold/fold/internal/row/keyenc"
	"github.com/typedfold/fold/internal/row/rowcodec"
	"github.com/typedfold/fold/internal/row/schema"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/store"
)

// CanonicalHost returns the spelling that a KEY_TYPE_HOST has in keys, or s if it is invalid. It is for generated code.
func CanonicalHost(s string) string { return rowcodec.Canonical(schema.MatchHost, s) }

// CanonicalPath returns the spelling that a KEY_TYPE_PATH has in keys, or s if it is invalid. It is for generated code.
func CanonicalPath(s string) string { return rowcodec.Canonical(schema.MatchPath, s) }

// Host checks that s, which was just read, is a host in its canonical spelling. It returns s.
func (r *KeyReader) Host(field, s string) string { return r.spelled(schema.MatchHost, field, s) }

// Path checks that s, which was just read, is a path in its canonical spelling. It returns s.
func (r *KeyReader) Path(field, s string) string { return r.spelled(schema.MatchPath, field, s) }

func (r *KeyReader) spelled(kind schema.Match, field, s string) string {
	if err := rowcodec.CheckSpelling(kind, r.key, s); err != nil {
		r.fail(field, err)
	}
	return s
}

// respellKey converts the hosts and paths of *k to their canonical spelling, and reports whether that changed it. It does not
// allocate for a canonical key. Neither k nor its strings escape, so a caller of Peek can keep them on its stack.
func (c *codec) respellKey(k anyKey) bool { return c.Spelled() && respellFields(c.Schema.Vars, k) }

func respellFields(vars []schema.Var, k anyKey) (changed bool) {
	key := reflect.ValueOf(k).Elem()
	if key.Kind() != reflect.Struct || key.NumField() != len(vars) { // not generated, as the encoded keys of the fold command
		return false
	}
	buf := getKeyBuffer()
	defer keyBuffers.Put(buf)
	for i := range vars {
		if vars[i].Spelling == schema.MatchExact {
			continue
		}
		field := key.Field(i)
		buf.b = append(buf.b[:0], field.String()...) // Canonical's argument escapes
		text := rowcodec.AsString(buf.b)
		if canonical := rowcodec.Canonical(vars[i].Spelling, text); canonical != text {
			field.SetString(strings.Clone(canonical))
			changed = true
		}
	}
	buf.b = buf.b[:0]
	return changed
}

// sameKey reports whether a and b are the key of one row, in any spelling.
func (d *desc) sameKey(a, b anyKey) bool {
	if d.equalKeys(a, b) {
		return true
	}
	textA, errA := d.appendKey(nil, a)
	textB, errB := d.appendKey(nil, b)
	return errA == nil && errB == nil && string(textA) == string(textB)
}

// checkSpelledKey refuses to write at a key with an invalid host or path. Such a key can be read and deleted.
func (c *codec) checkSpelledKey(k anyKey) error {
	if !c.Spelled() {
		return nil
	}
	key, err := c.encodeKey(k)
	if err != nil {
		return err
	}
	if err := c.parseKey(key, nil); err != nil {
		return c.reject(&kv.Update{Key: key}, KeySegment, err)
	}
	return nil
}

var errFieldSpelling = errors.New("the value must spell the field as the key does")

// checkFieldSpelling returns a *Rejection if a stored value has a key field in another spelling. keyOf does not show that.
func (c *codec) checkFieldSpelling(m proto.Message) error {
	if v := c.Misspelled(m); v != nil {
		return &Rejection{Code: KeyValueMismatch, Field: v.Name, Err: errFieldSpelling}
	}
	return nil
}

// twinCheck refuses new rows that differ from another only in the spelling of a pattern in their key. A match would serve one
// of the two, so the write or a later delete would have no effect. It is for tables without KEY_TYPE_HOST and KEY_TYPE_PATH.
// It also refuses the delete of a key that never existed if that key has such a twin.
// One value checks the operations of one write, batch or plan.
type twinCheck struct {
	deleted map[string]bool // the keys that those operations delete
	batch   *Batch          // that has the operations, or nil
	tables  map[*table]*index.Twins
}

// checkTwins checks a single write.
func (w *writer) checkTwins(ctx context.Context, op *kv.BatchOp) error {
	return new(twinCheck).check(ctx, w, op)
}

// checkTwins returns a *BatchError for each operation that adds a twin, or deletes the wrong spelling.
func (b *Batch) checkTwins(ctx context.Context) error {
	c := twinCheck{deleted: map[string]bool{}, batch: b}
	for _, op := range b.batch.Ops {
		if op.Kind == kv.BatchDelete {
			c.deleted[op.Key] = true
		}
	}
	var errs []error
	for i := range b.batch.Ops {
		op := &b.batch.Ops[i]
		if err := c.check(ctx, b.writers[i], op); err != nil {
			errs = append(errs, &BatchError{Index: i, Key: op.Key, Err: err})
		}
	}
	return errors.Join(errs...)
}

// checkPlannedTwins returns a *Rejection for each twin that p adds.
func (w *writer) checkPlannedTwins(ctx context.Context, p *plan.Plan) error {
	c := twinCheck{deleted: map[string]bool{}}
	for i := range p.Changes {
		if change := &p.Changes[i]; change.Kind == plan.Delete {
			c.deleted[change.Key] = true
		}
	}
	var errs []error
	for i := range p.Changes {
		change := &p.Changes[i]
		if change.Kind != plan.Add {
			continue
		}
		op := change.Op()
		if err := c.check(ctx, w, &op); err != nil {
			errs = append(errs, err)
		}
	}
	return errors.Join(errs...)
}

// check returns a *Rejection if op adds a twin, or deletes the wrong spelling.
func (c *twinCheck) check(ctx context.Context, w *writer, op *kv.BatchOp) error {
	isExactDelete := op.Kind == kv.BatchDelete && (op.Purge || !op.At.IsUnknown())
	if isExactDelete || w.reader == nil || w.reader.Load() == nil {
		return nil
	}
	t := w.reader.Load().sink.table(op.Key)
	if t == nil {
		return nil
	}
	if op.Kind == kv.BatchDelete {
		return c.checkDelete(ctx, w, t, op)
	}
	for _, twin := range c.twinsOf(t, op) {
		// The node may be behind, as it always is in a hook. So the bucket is asked before a write is refused.
		if c.deleted[twin.Key] || twin.Stored && w.lastOp(ctx, twin.Key).Removes() {
			continue
		}
		if w.lastOp(ctx, op.Key) == kv.OpPut {
			return nil
		}
		return t.rejectTwin(op.Key, twin)
	}
	return nil
}

// checkDelete returns a *Rejection if op deletes a key that never existed, and leaves a twin. It asks the bucket only
// if the node has that twin.
func (c *twinCheck) checkDelete(ctx context.Context, w *writer, t *table, op *kv.BatchOp) error {
	for _, twin := range c.twinsOf(t, op) {
		if c.batch != nil {
			if _, named := c.batch.index[twin.Key]; named { // the caller knows of that spelling
				continue
			}
		}

		// A key with a marker was deleted before. If the read fails, the key may have a row, which must be deleted.
		if _, err := w.bucket.Entry(ctx, op.Key); !errors.Is(err, kv.ErrKeyNotFound) {
			return nil
		}
		if !w.lastOp(ctx, twin.Key).Removes() {
			return t.rejectTwin(op.Key, twin)
		}
	}
	return nil
}

func (t *table) rejectTwin(key string, twin index.Twin) *Rejection {
	err := twinError(t.Schema, twin)
	return &Rejection{Code: KeyNotCanonical, Table: t.Name, Key: key, Field: twin.Field.Name, Err: err}
}

// twinsOf returns the twins of op's row if the node does not have that row. It returns none if the store can't be read,
// since a node with a broken disk must still be able to write.
func (c *twinCheck) twinsOf(t *table, op *kv.BatchOp) []index.Twin {
	finder := c.tables[t]
	if finder == nil {
		if finder = index.NewTwins(t.indexes); finder == nil {
			return nil
		}
		if c.tables == nil {
			c.tables = map[*table]*index.Twins{}
		}
		c.tables[t] = finder
	}
	s, err := t.live()
	if err != nil {
		return nil
	}
	if _, exists, err := store.RowHeader(s, op.Key); exists || err != nil {
		return nil
	}

	var twins []index.Twin
	if op.Kind == kv.BatchDelete {
		twins, err = finder.OfKey(s, op.Key)
	} else {
		twins, err = finder.Add(s, op)
	}
	t.noteDamage(err)
	return twins
}

// lastOp returns the operation of a key's last message in the bucket, or 0 if there is none or it can't be read.
func (w *writer) lastOp(ctx context.Context, key string) kv.Op {
	entry, err := w.bucket.Entry(ctx, key)
	if err != nil {
		return 0
	}
	return entry.Op
}

func twinError(t *schema.Table, twin index.Twin) error {
	where, advice := "the row", "use that spelling, or delete that row"
	if !twin.Stored {
		where, advice = "another new row", "leave one out"
	}
	if twin.Field.Match != schema.MatchCIDR {
		advice += "; to have writes and reads convert every spelling, declare " + spellingOption(t, twin.Field)
	}
	return fmt.Errorf("%w: %s at %q spells it %q, and a match would serve only one of the two; %s", ErrDuplicate, where, twin.Key, twin.Spelling, advice)
}

// spellingOption returns the option that gives a key field one spelling, and keeps its encoding.
func spellingOption(t *schema.Table, f *schema.IndexField) string {
	enc := ""
	for _, v := range t.Vars {
		if v.Name == f.Name && v.Enc != keyenc.EncESC {
			enc = " enc: ENCODING_" + v.Enc.String()
		}
	}
	return fmt.Sprintf("part: {name: %q type: KEY_TYPE_%s%s}", f.Name, f.Match, enc)
}
