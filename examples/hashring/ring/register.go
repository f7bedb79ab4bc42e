package ring

import (
	"context"
	"fmt"
	"time"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/runtime"

	ringv1 "github.com/typedfold/fold/examples/hashring/gen/ring/v1"
	"github.com/typedfold/fold/examples/hashring/gen/ring/v1/ringv1fold"
)

// Register keeps an origin in its ring until db is closed. If the process dies, the other nodes remove the origin
// after ttl. An origin needs a nonzero weight to get requests. The caller must not modify it afterwards.
//
// Register returns at once and writes the row in the background, and again after an outage. It calls stored, which
// may be nil, after each write.
func Register(db *fold.DB[ringv1fold.RingTables], origin *ringv1.Origin, ttl time.Duration, stored func()) error {
	key := ringv1fold.OriginKey{Ring: origin.GetRing(), OriginID: origin.GetOriginId()}
	if size := len(key.String()); size > runtime.MaxKeyBytes { // the session would retry it for ever
		return fmt.Errorf("the ring and ID make a key of %d bytes, want at most %d", size, runtime.MaxKeyBytes)
	}
	if origin.GetAddress() == "" {
		return fmt.Errorf("origin %q has no address", key.OriginID)
	}

	_, err := db.StartSession(ttl, func(ctx context.Context, s *fold.Session) error {
		// With Put, a restarted origin need not wait for its old session to expire.
		if _, err := db.With(s).Origin.Put(ctx, origin); err != nil {
			return err
		}
		if stored != nil {
			stored()
		}
		return nil
	})
	return err
}
