package client

import (
	"context"
	"errors"
	"fmt"
	"time"

	"connectrpc.com/connect"

	novav1 "github.com/typedfold/fold/gen/go/nova/v1"
	"github.com/typedfold/fold/internal/kv/elect"
	"github.com/typedfold/fold/internal/nova"
)

// Term is the time for which this process is a stream's only writer. It is safe for concurrent use.
type Term struct{ t *elect.Term }

// Campaign blocks until this process leads the stream at addr. Winning installs a new fencing token, so no record of an earlier
// leader is appended afterwards, whatever the clocks say. Present it with [Client.Presenting] or [WithFencingToken].
//
// A candidate takes over when the leader resigns, or sends no heartbeat for its ttl: whole seconds, from 1 s to 10 min. A token
// that [Client.Fence] installed has no heartbeats, so it ends the term and is replaced after ttl, unless it is "hold".
//
// Campaign outlasts outages. It returns an error when ctx ends, [ErrNotFound] if there is no such stream, and a [*ServerError] if
// the caller lacks the verb fence or the server is too old for elections.
func (c *Client) Campaign(ctx context.Context, addr string, ttl time.Duration) (*Term, error) {
	if err := elect.Tokens.Check(ttl); err != nil {
		return nil, fmt.Errorf("campaign for %s: %w", addr, invalid(err))
	}
	t, err := elect.Campaign(ctx, election{c, addr}, ttl)
	if err != nil {
		return nil, fmt.Errorf("campaign for %s: %w", addr, err)
	}
	return &Term{t}, nil
}

// Token returns the term's fencing token.
func (t *Term) Token() string { return t.t.Token() }

// Context returns a context that ends with the term: when another token is installed, no heartbeat has succeeded for the TTL,
// the context of Campaign ends, or Resign is called. context.Cause returns the reason. It may end after another process has
// taken over, so only appends that present the token are exclusive.
func (t *Term) Context() context.Context { return t.t.Context() }

// Resign ends the term, so that a candidate can take over without waiting for the TTL. It waits up to a second for the server.
func (t *Term) Resign() { t.t.Resign() }

// noSuchPath is how servers without elections answer.
const noSuchPath = "there is no such path"

// election implements elect.Target.
type election struct {
	c    *Client
	addr string
}

func (e election) send(ctx context.Context, q *novav1.ElectRequest) (elect.Seen, error) {
	q.Addr = e.addr
	out, err := e.c.elections.Elect(ctx, connect.NewRequest(q))
	if code := connect.CodeOf(err); code == connect.CodeUnimplemented || code == connect.CodeNotFound && messageOf(err) == noSuchPath {
		return elect.Seen{}, &ServerError{Code: string(nova.CodeUnimplemented), Message: "elections need nova.v1.ElectionService; upgrade every nova server: " + messageOf(err)}
	}
	if err != nil {
		return elect.Seen{}, readError(err)
	}
	return elect.Seen{Token: out.Msg.GetFencingToken(), Fence: out.Msg.GetFence(), Beat: out.Msg.GetBeat(), Resigned: out.Msg.GetResigned()}, nil
}

func (e election) Read(ctx context.Context) (elect.Seen, error) {
	return e.send(ctx, &novav1.ElectRequest{})
}

func (e election) Claim(ctx context.Context, token string, after uint64) error {
	_, err := e.send(ctx, &novav1.ElectRequest{Action: novav1.ElectAction_ELECT_ACTION_CLAIM, FencingToken: token, AfterFence: after})
	return err
}

func (e election) Beat(ctx context.Context, token string, resign bool) error {
	q := &novav1.ElectRequest{Action: novav1.ElectAction_ELECT_ACTION_BEAT, FencingToken: token}
	if resign {
		q.Action = novav1.ElectAction_ELECT_ACTION_RESIGN
	}
	_, err := e.send(ctx, q)
	return err
}

func (election) Retries(err error) bool {
	return !errors.Is(err, ErrNotFound) && !errors.As(err, new(*ServerError)) && !errors.As(err, new(*InvalidError))
}
