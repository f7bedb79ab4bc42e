package owners

import (
	"strings"
	"sync"
	"testing"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/runtime/natskv"
)

// openOverSlowLink opens the bucket control. The link is quick until the test changes it.
func openOverSlowLink(t *testing.T, url string) (*natskv.Bucket, *natstest.Relay) {
	link := natstest.NewRelay(t, strings.TrimPrefix(url, "nats://"))
	nc := testkit.Value(natstest.Connect(link.URL()))
	t.Cleanup(nc.Close)
	return testkit.Value(natskv.Bind(testkit.Context(t), testkit.Value(jetstream.New(nc)), "control", natskv.BucketConfig{})), link
}

// holdAt stops the link at the next bytes that contain marker. wait returns once it has stopped.
func holdAt(t *testing.T, link *natstest.Relay, marker string) (wait, release func()) {
	reached, released := make(chan struct{}), make(chan struct{})
	link.At(marker, func() {
		close(reached)
		<-released
	})
	release = sync.OnceFunc(func() { close(released) })
	t.Cleanup(release)
	return func() {
		testkit.Receive(t, "the client sends "+marker, reached)
	}, release
}
