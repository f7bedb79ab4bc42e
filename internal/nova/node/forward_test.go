package node

import (
	"context"
	"errors"
	"testing"

	"github.com/typedfold/fold/internal/nova"
	"github.com/typedfold/fold/internal/nova/jslog"
	"github.com/typedfold/fold/internal/nova/sequencer"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
)

// pair is a stream at the node that leads it, and at another one.
func pair(ctx context.Context, t *testing.T) (leader, other *Stream) {
	t.Helper()
	srv := natstest.New(t)
	a, _ := testNode(t, srv)
	b, _ := testNode(t, srv)
	if err := a.Create(ctx, addr, jslog.Config{Memory: true}); err != nil {
		t.Fatal(err)
	}
	leader, other = stream(t, a), stream(t, b)
	if _, err := leader.ReadState(ctx); err != nil { // it leads
		t.Fatal(err)
	}
	return leader, other
}

// TestTokensAreBytes: tokens are compared as bytes, through every node.
func TestTokensAreBytes(t *testing.T) {
	ctx := testkit.Context(t)
	leader, other := pair(ctx, t)
	tokens := []string{"k", " k", "k ", "k\n", "\r\nk", "k\tk", "\t", "  ", "\n", "k\x00", "\x00", `"k"`, "<k>", "\u2028", "é", ""}
	for _, installed := range tokens {
		for _, through := range []*Stream{leader, other} {
			if _, err := through.Fence(ctx, "before"); err != nil {
				t.Fatal(err)
			}
			if _, err := through.Fence(ctx, installed); err != nil {
				t.Fatalf("%q: %v", installed, err)
			}
			for _, s := range []*Stream{leader, other} {
				if st, err := s.ReadState(ctx); err != nil || st.Token != installed {
					t.Fatalf("installed %q, but read %q, %v", installed, st.Token, err)
				}
			}
		}
		for _, s := range []*Stream{leader, other} {
			for _, presented := range tokens {
				admitted(ctx, t, s, installed, presented)
			}
		}
	}
}

// admitted checks that a session and a one-shot are admitted if they present the token that is installed, and only then.
func admitted(ctx context.Context, t *testing.T, s *Stream, installed, presented string) {
	t.Helper()
	session, err := s.OpenSession(ctx, presented)
	var out *nova.Error
	switch {
	case presented == installed && err != nil, presented != installed && (!errors.As(err, &out) || out.Code != nova.CodeFenced || out.Installed != installed):
		t.Errorf("a session with %q while %q is installed: %v", presented, installed, err)
	case err == nil:
		session.Close()
	}
	a := one("x")
	a.Token = presented
	_, err = s.Append(ctx, a)
	if presented == installed && err != nil || presented != installed && (!errors.As(err, &out) || out.Code != nova.CodeFenced || out.Installed != installed) {
		t.Errorf("an append with %q while %q is installed: %v", presented, installed, err)
	}
}

// TestABatchThatTheLogDoesNotTake: the batch is invalid through every node, and no later batch of its session is submitted.
func TestABatchThatTheLogDoesNotTake(t *testing.T) {
	ctx := testkit.Context(t)
	leader, other := pair(ctx, t)
	for name, s := range map[string]*Stream{"here": leader, "at another node": other} {
		for what, records := range map[string][]nova.Record{
			"nothing": nil, "more than a message": {{Body: make([]byte, nova.MaxBatchBytes-8)}}, "too much": {{Body: make([]byte, nova.MaxBatchBytes)}},
		} {
			a := sequencer.Append{Records: records}
			if _, err := s.Append(ctx, a); !errors.Is(err, nova.ErrInvalid) {
				t.Errorf("%s, %s: an append: %v", name, what, err)
			}
			session, err := s.OpenSession(ctx, "")
			if err != nil {
				t.Fatal(err)
			}
			onFenced := make(chan sequencer.Result, 1)
			if err := session.Submit(ctx, one("before").Records, nil, func(r sequencer.Result) { onFenced <- r }); err != nil {
				t.Fatal(err)
			}
			unexpected := func(r sequencer.Result) { t.Errorf("%s, %s: %+v", name, what, r) }
			if err := session.Submit(ctx, records, nil, unexpected); !errors.Is(err, nova.ErrInvalid) {
				t.Errorf("%s, %s: %v", name, what, err)
			}
			var away *nova.Error
			err = session.Submit(ctx, one("behind").Records, nil, unexpected)
			if !errors.As(err, &away) || away.Code != nova.CodeUnavailable || away.Indefinite() || errors.Is(err, nova.ErrInvalid) {
				t.Errorf("%s, behind %s: %v", name, what, err)
			}
			if r := testkit.Receive(t, "the result of a batch", onFenced); r.Err != nil {
				t.Errorf("%s, before %s: %v", name, what, r.Err)
			}
			session.Close()
		}
	}
	if st, err := leader.ReadState(ctx); err != nil || st.Tail.SeqNum != 6 {
		t.Errorf("the stream is at %+v, %v", st, err)
	}
}
