package node

import (
	"testing"

	"github.com/nats-io/nats.go"

	"github.com/typedfold/fold/internal/nova"
	"github.com/typedfold/fold/internal/testkit"
)

func TestElectThroughAnOlderLeader(t *testing.T) {
	ctx := testkit.Context(t)
	leader, other := pair(ctx, t)
	// The older node is the leader, given an operation that it does not have.
	_, err := other.n.nc.Subscribe(other.subject("older"), func(m *nats.Msg) {
		m.Header.Set(hdrOp, "newer")
		leader.serves.handle(m)
	})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := (remote{other, "older"}).Elect(ctx, Ballot{}); ErrorOf(err).Code != nova.CodeUnimplemented {
		t.Fatalf("got %v, want the code unimplemented", err)
	}
}
