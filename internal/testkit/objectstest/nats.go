package objectstest

import (
	"context"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/nats/jsapi"
	"github.com/typedfold/fold/internal/nats/natsperm"
	"github.com/typedfold/fold/internal/nats/sidebucket"
)

// CreateInNATS creates the two streams of a store beside the key-value bucket like, unless they exist.
func CreateInNATS(ctx context.Context, js jetstream.JetStream, name, like string) error {
	set := sidebucket.Of(js, like, natsperm.Request).WithStore(name).WithTries(jsapi.CommandTries, nil)
	if _, err := set.Ensure(ctx, sidebucket.Manifests); err != nil {
		return err
	}
	_, err := set.Ensure(ctx, sidebucket.Files)
	return err
}
