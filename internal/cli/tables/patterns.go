package tables

import (
	"errors"

	"google.golang.org/protobuf/proto"

	"github.com/typedfold/fold/internal/row/index"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/kv"
)

// CheckPatterns returns a *fold.Rejection if a writer refuses a pattern of m.
func (t *Table) CheckPatterns(m proto.Message) error {
	return patternRejection(t.patterns.CheckWrite(m))
}

// WritesWholeMappedRange reports whether op writes a row with the range ::ffff:0:0/96.
func (t *Table) WritesWholeMappedRange(op *kv.BatchOp) bool {
	if t.patterns == nil || op.Kind == kv.BatchDelete {
		return false
	}
	m, err := t.decodeUnchecked(&kv.Update{Key: op.Key, Value: op.Value, ContentType: op.Put.ContentType})
	return err == nil && t.HasWholeMappedRange(m)
}

// HasWholeMappedRange reports whether m has the range ::ffff:0:0/96.
func (t *Table) HasWholeMappedRange(m proto.Message) bool { return t.patterns.HasWholeMappedRange(m) }

// NodesAccept reports whether an error of Encode is for a row that only writers refuse.
func NodesAccept(err error) bool {
	bad, ok := errors.AsType[*index.PatternError](err)
	return ok && bad.OnWriteOnly
}

func patternRejection(bad *index.PatternError) error {
	if bad == nil {
		return nil
	}
	return &runtime.Rejection{Code: runtime.Validation, Field: bad.Field, Err: bad}
}

// isPatternError reports whether err is about a pattern. Those are checked last, so the row has passed all other checks.
func isPatternError(err error) bool {
	_, ok := errors.AsType[*index.PatternError](err)
	return ok
}

func (t *Table) decodeUnchecked(u *kv.Update) (proto.Message, error) {
	m, err := t.Codec.DecodeNew(u.Value, u.ContentType)
	if err == nil && t.Codec.Fills() {
		err = t.fill(m, natsKey(u.Key))
	}
	return m, err
}

func (t *Table) encodeUnchecked(m proto.Message, keyOnly map[string]string) (kv.BatchOp, error) {
	key, err := t.Key(m, keyOnly)
	if err != nil {
		return kv.BatchOp{}, err
	}
	value, err := t.Codec.EncodeWhole(t.Codec.Respell(m, nil))
	return kv.BatchOp{Kind: kv.BatchPut, Key: key, Value: value, Put: kv.PutOptions{ContentType: t.Codec.ContentType(key)}}, err
}
