package client

import (
	"context"
	"fmt"

	"connectrpc.com/connect"

	novav1 "github.com/typedfold/fold/gen/go/nova/v1"
	"github.com/typedfold/fold/internal/nova"
)

// FenceError is returned to a writer that is fenced out. It matches [ErrFencedOut].
type FenceError struct {
	// Installed is the installed token, or "".
	Installed string
	// Resent reports that an earlier attempt of this batch may have been appended before the fence.
	Resent bool
}

func (e *FenceError) Error() string {
	text := fmt.Sprintf("fenced out: the installed token is %q", e.Installed)
	if e.Installed == "" {
		text = "fenced out: no token is installed, and one was presented; Fence installs it"
	}
	if e.Resent {
		text += "; the batch was resent, and an earlier attempt may have been appended"
	}
	return text
}

// Is reports whether target is [ErrFencedOut].
func (e *FenceError) Is(target error) bool { return target == ErrFencedOut }

// Presenting returns a copy of c that presents the fencing token with its appends, or none if it is "". The copy shares the
// connections of c.
func (c *Client) Presenting(token string) *Client {
	view := *c
	view.token = token
	return &view
}

// Fence installs or rotates the stream's fencing token, or clears it if token is "". It is unconditional. When it returns,
// every producer with another token is fenced out.
//
// It returns the tail. If the token changed, all records before the tail were admitted under earlier tokens, and all others
// under this token or a later one.
//
// If the token is already installed, nothing changes. The tail is then from some moment after the call began, and records
// before it may have been admitted under this token.
//
// After [ErrOutcomeUnknown], call Fence again unless another writer has taken over. The first attempt can still arrive
// later, and replace a newer token. Where writers take over by themselves, use [Client.Campaign], whose claim can't.
func (c *Client) Fence(ctx context.Context, addr, token string) (Tail, error) {
	if err := nova.CheckToken(token); err != nil {
		return Tail{}, fmt.Errorf("fence %s: %w", addr, invalid(err))
	}
	ctx, cancel, err := c.writeContext(ctx)
	defer cancel()
	if err != nil {
		return Tail{}, fmt.Errorf("fence %s: %w", addr, err)
	}
	out, err := c.rpc.Fence(ctx, connect.NewRequest(&novav1.FenceRequest{Addr: addr, FencingToken: token}))
	if err != nil {
		return Tail{}, fmt.Errorf("fence %s: %w", addr, writeError(err, false))
	}
	return tailOf(out.Msg.GetTail()), nil
}

// FencingToken returns the installed token, or "". It reflects every Fence that returned before the call.
func (c *Client) FencingToken(ctx context.Context, addr string) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, c.o.timeout)
	defer cancel()
	out, err := c.rpc.FencingToken(ctx, connect.NewRequest(&novav1.FencingTokenRequest{Addr: addr}))
	if err != nil {
		return "", fmt.Errorf("fencing token of %s: %w", addr, readError(err))
	}
	return out.Msg.GetFencingToken(), nil
}
