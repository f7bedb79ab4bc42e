package fold

import (
	"context"
	"errors"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/typedfold/fold/internal/projection"
	"github.com/typedfold/fold/internal/row/secret"
	"github.com/typedfold/fold/internal/store/layout"
	"github.com/typedfold/fold/runtime/store"
)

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
