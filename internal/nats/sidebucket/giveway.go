package sidebucket

import (
	"context"
	"errors"
	"fmt"
)

// Shrunk is a side bucket whose size limit was lowered.
type Shrunk struct {
	Stream   string
	From, To int64
}

// GiveWay calls change. While the account has no room for that, it lowers the limit of one more side bucket that reserves much
// more than it holds, and calls change again. If change fails in the end, the limits are put back.
func (s *Set) GiveWay(ctx context.Context, change func(context.Context) error) ([]Shrunk, error) {
	var shrunk []Shrunk
	err := change(ctx)
	for _, k := range Kinds() { // Files is last, and has the most use for spare room
		if limit := limitOf(err); limit != "max_file" && limit != "max_mem" {
			break
		}
		if one, ok := s.shrink(ctx, k); ok {
			shrunk = append(shrunk, one)
			err = change(ctx)
		}
	}
	if err == nil {
		return shrunk, nil
	}
	for _, one := range shrunk {
		if failed := s.update(context.WithoutCancel(ctx), one.Stream, settings{"max_bytes": one.From}); failed != nil {
			err = errors.Join(err, fmt.Errorf("stream %s now has a limit of %d bytes instead of %d: %w", one.Stream, one.To, one.From, failed))
		}
	}
	return nil, err
}

// shrink lowers a side bucket's limit, and reports whether it did. It leaves room for what arrives meanwhile, since the server
// drops messages to fit a new limit.
func (s *Set) shrink(ctx context.Context, k Kind) (Shrunk, bool) {
	found, err := s.prove(ctx, k)
	if err != nil {
		return Shrunk{}, false
	}
	least := k.MaxBytes()
	if k == Files {
		least = smallStore
	}
	one := Shrunk{Stream: s.stream(k), From: found.Info.Config.MaxBytes, To: least + 2*int64(found.Info.State.Bytes)}
	return one, one.To < one.From && s.update(ctx, one.Stream, settings{"max_bytes": one.To}) == nil
}
