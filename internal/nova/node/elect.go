package node

import (
	"context"
	"encoding/json"
	"fmt"

	"github.com/nats-io/nats.go"

	"github.com/typedfold/fold/internal/kv/elect"
	"github.com/typedfold/fold/internal/nova"
	"github.com/typedfold/fold/internal/nova/sequencer"
)

// opElect forwards a Ballot.
const opElect = "elect"

// Ballot is a request in the election of a stream's writer.
type Ballot = sequencer.Ballot

// Elect handles a ballot; see sequencer.Leader.
func (s *Stream) Elect(ctx context.Context, b Ballot) (seen elect.Seen, err error) {
	if err := nova.CheckToken(b.Token); err != nil {
		return seen, err
	}
	err = s.withLeader(ctx, func(p leaderClient) error {
		seen, err = p.Elect(ctx, b)
		return err
	})
	return seen, err
}

func (r remote) Elect(ctx context.Context, b Ballot) (elect.Seen, error) {
	body, err := json.Marshal(b)
	if err != nil {
		return elect.Seen{}, err
	}
	got, err := r.request(ctx, r.message(opElect, body))
	if err != nil {
		return elect.Seen{}, err
	}
	_, err = got.result()
	return elect.Seen{Token: got.Token, Fence: got.Fence, Beat: got.Beat, Resigned: got.Resigned}, err
}

func handleElect(ctx context.Context, l *sequencer.Leader, m *nats.Msg) {
	var b Ballot
	if err := json.Unmarshal(m.Data, &b); err != nil {
		respond(m, responseOf(sequencer.Result{}, fmt.Errorf("%w: %w", nova.ErrInvalid, err)))
		return
	}
	seen, err := l.Elect(ctx, b)
	a := responseOf(sequencer.Result{}, err)
	a.Token, a.Fence, a.Beat, a.Resigned = seen.Token, seen.Fence, seen.Beat, seen.Resigned
	respond(m, a)
}
