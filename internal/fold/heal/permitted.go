package heal

import (
	"context"
	"encoding/json"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/natsperm"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/natskv"
)

// Permitted reports whether the fleet's permit allows a store that is not open to adopt the log. A permit that can't be read
// allows nothing.
func Permitted(ctx context.Context, js jetstream.JetStream, cursor kv.Cursor, known kv.LogIdentity, log kv.LogInfo) bool {
	permits, err := natskv.LazyBind(js, log.Bucket+natsperm.PermitSuffix, natskv.BucketConfig{})
	if err != nil {
		return false
	}
	var p Permit
	e, err := permits.Get(ctx, permitKey)
	return err == nil && json.Unmarshal(e.Value, &p) == nil && p.Applies(cursor, known, log)
}
