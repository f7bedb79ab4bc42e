package natskv

import (
	"context"
	"errors"
)

// Creator returns a function that creates the bucket if it is absent, also after a later [Bucket.MustExist]. It returns nil
// if the bucket must exist already. A fold uses it when all its rows are owned or expire.
func (b *Bucket) Creator() func(context.Context) error {
	if !b.creates.Load() {
		return nil
	}
	return b.createIfAbsent
}

func (b *Bucket) createIfAbsent(ctx context.Context) error {
	if s := b.settings.Load(); s != nil && (s.Config.Mirror != nil || len(s.Config.Sources) > 0) {
		return errors.New("it copied other streams, which a new bucket would not")
	}
	ctx, cancel := b.deadline(ctx)
	defer cancel()
	_, err := b.api.streamInfo(ctx, b.stream)
	if apiCode(err) == codeStreamNotFound {
		_, err = b.create(ctx)
	}
	return err
}
