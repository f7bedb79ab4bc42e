package side

import (
	"context"

	"github.com/nats-io/nats.go/jetstream"
)

// filesLimit returns the size limit of a new object store.
func (s *Set) filesLimit(_ context.Context, data *jetstream.StreamInfo) (int64, error) {
	return data.Config.MaxBytes, nil
}
