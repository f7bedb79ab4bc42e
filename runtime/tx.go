package runtime

import (
	"errors"
	"fmt"
	"iter"

	"google.golang.org/protobuf/proto"

	"github.com/typedfold/fold/internal/fold/projection"
	"github.com/typedfold/fold/internal/row/rowcodec"
	"github.com/typedfold/fold/runtime/kv"
)

// Tx is the transaction in which a projection applies a record. Generated code wraps it.
type Tx struct {
	rows   *projection.Rows
	tables []*table
	open   bool // apply is running
	// secrets are the rows with secrets that apply has used for the current record.
	secrets []proto.Message

	tried   bool       // the records are those of a decision, and not yet in the stream
	refused *Rejection // the first pattern of such a record that a writer refuses
}

// TxTable reads and writes one table while a record is applied. Reads see all earlier writes, including the record's own.
// It may be used only by apply, and is not safe for concurrent use.
type TxTable[K Key, V proto.Message] struct{ t *txTable }

// InTx returns one of the projection's tables. It is for generated code.
func InTx[K Key, V proto.Message](tx *Tx, d *Desc[K, V]) TxTable[K, V] {
	return TxTable[K, V]{tx.table(&d.d)}
}

// Get returns the row at k as a new message, or false if there is none. Changes to it are stored only by Put.
//
//go:noinline
func (t TxTable[K, V]) Get(k K) (V, bool, error) {
	*t.t.key.(*K) = k
	m, err := t.t.get()
	v, ok := m.(V)
	return v, ok, err
}

// Put stores a copy of the row under its key. If the table would reject it, the error is a [*Rejection]. An invalid
// pattern is no error here: apply still reads that row, but for all other readers it is rejected.
//
//go:noinline
func (t TxTable[K, V]) Put(v V) error { return t.t.put(v, false) }

// PutAt is like Put, for a table whose messages do not hold the whole key.
//
//go:noinline
func (t TxTable[K, V]) PutAt(k K, v V) error {
	*t.t.key.(*K) = k
	return t.t.put(v, true)
}

// Delete removes the row at k, if there is one.
//
//go:noinline
func (t TxTable[K, V]) Delete(k K) error {
	*t.t.key.(*K) = k
	return t.t.delete()
}

// List yields the Key and Value of the rows of a prefix in key order. It collects their keys first, so the loop may write to
// the table.
//
//go:noinline
func (t TxTable[K, V]) List(p Prefix[K]) iter.Seq2[Row[K, V], error] {
	return func(yield func(Row[K, V], error) bool) {
		if err := t.t.list(p.raw, func(m any) bool { return yield(Row[K, V]{Key: *t.t.key.(*K), Value: m.(V)}, nil) }); err != nil {
			yield(Row[K, V]{}, err)
		}
	}
}

// txTable is a TxTable without type parameters.
type txTable struct {
	*codec
	tx          *Tx
	key         anyKey
	text, value []byte // of the last key and value
}

var errOutsideApply = errors.New("a transaction's table is used outside of its projection's apply")

func (tx *Tx) table(d *desc) *txTable {
	for _, t := range tx.tables {
		if t.types == d.types {
			return &txTable{codec: &t.codec, tx: tx, key: d.newKey()}
		}
	}
	return &txTable{tx: new(Tx), key: d.newKey()}
}

// setText sets t.text to the NATS key of k.
func (t *txTable) setText(k anyKey) (err error) {
	if !t.tx.open {
		return errOutsideApply
	}
	if t.text, err = t.appendKey(t.text[:0], k); err != nil || len(t.text) > MaxKeyBytes {
		_, err = t.encodeKey(k) // for its error
	}
	return err
}

// get returns the value at t.key, or nil.
func (t *txTable) get() (any, error) {
	if err := t.setText(t.key); err != nil {
		return nil, err
	}
	value, contentType, ok, err := t.tx.rows.Get(t.text)
	if !ok {
		return nil, err
	}
	t.respellKey(t.key) // it may fill the row's fields
	m, err := t.decode(value, contentType, t.key, nil)
	if err != nil {
		return nil, fmt.Errorf("table %s: key %q: %w", t.Name, t.text, err)
	}
	t.noteSecrets(m)
	return m, nil
}

// put checks m as a writer does, and stores it. If keyed is true, m must agree with t.key.
func (t *txTable) put(m proto.Message, keyed bool) error {
	if !t.tx.open {
		return errOutsideApply
	}
	if !keyed && !t.keyInValues {
		return fmt.Errorf("table %s: the message does not hold the whole key; use PutAt", t.Name)
	}
	t.noteSecrets(m)
	own, err := t.keyToWrite(m, t.key)
	if err != nil {
		return err
	}
	k := own
	if keyed {
		k = t.key
	}
	if err := t.setText(k); err != nil {
		return err
	}
	refused := t.tx.refused
	if t.tx.tried && refused == nil { // first, since the validator might change m
		if bad := t.patterns.CheckDecision(m); bad != nil {
			refused = t.rejectPattern(&kv.Update{Key: string(t.text)}, bad)
		}
	}
	if code, err := t.encode(t.Respell(m, nil), k, own); err != nil {
		return t.reject(&kv.Update{Key: string(t.text)}, code, err)
	}
	t.tx.refused = refused
	t.tx.rows.Write(t.text, t.value, t.ContentType(rowcodec.AsString(t.text)), true)
	return nil
}

// encode sets t.value to the value of m at k. own is the key that m's fields give.
func (t *txTable) encode(m proto.Message, k, own anyKey) (_ RejectCode, err error) {
	if own != k {
		return KeyValueMismatch, t.mismatch(string(t.text), own)
	}
	if t.Fills() {
		if err := t.fill(t.New(), k); err != nil {
			return KeySegment, err
		}
	}
	if t.value, err = t.AppendStable(t.value[:0], m); err != nil {
		return ValueDecode, err
	}
	if rej := t.validate(&kv.Update{}, m); rej != nil {
		return Validation, rej
	}
	return ValueTooLarge, t.CheckSize(t.value)
}

func (t *txTable) delete() error {
	err := t.setText(t.key)
	if err == nil {
		t.tx.rows.Write(t.text, nil, "", false)
	}
	return err
}

// list calls yield with each value of a prefix, and its key in t.key.
func (t *txTable) list(p rawPrefix, yield func(any) bool) error {
	if !t.tx.open {
		return errOutsideApply
	}
	if p.err != nil {
		return p.err
	}
	keys, err := t.tx.rows.Keys(t.Bounds(p.text))
	if err != nil {
		return err
	}
	for _, key := range keys {
		if !t.Schema.Matches(key) || t.parseKey(key, t.key) != nil {
			continue
		}
		if m, err := t.get(); err != nil || m != nil && !yield(m) {
			return err
		}
	}
	return nil
}
