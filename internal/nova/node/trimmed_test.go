package node

import (
	"context"
	"testing"

	"github.com/typedfold/fold/internal/nova"
	"github.com/typedfold/fold/internal/nova/jslog"
	"github.com/typedfold/fold/internal/nova/reader"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
)

// overtakenLog calls before between a read's search for its start and its first frame.
type overtakenLog struct {
	reader.Log
	before func()
}

func (l overtakenLog) Frames(ctx context.Context, seq uint64) (*jslog.Frames, error) {
	l.before()
	return l.Log.Frames(ctx, seq)
}

func TestATrimDuringAReadReportsTheTailOfTheStream(t *testing.T) {
	ctx := testkit.Context(t)
	n, _ := testNode(t, natstest.New(t))
	testkit.Must(t, n.Create(ctx, addr, jslog.Config{Memory: true}))
	s := stream(t, n)
	for range 9 {
		testkit.Value(s.Append(ctx, one("x")))
	}
	l := overtakenLog{s.Log(), func() {
		testkit.Value(s.Append(ctx, one("x")))
		testkit.Value(s.Trim(ctx, 4))
	}}
	_, err := reader.Read(ctx, l, Start{N: 1}, 0, false, Each(func(Records) error { return nil }))
	e := nova.As(err, nova.CodeOutOfRange)
	if e == nil || e.SeqNum != 1 || e.First.SeqNum != 4 || e.Tail.SeqNum != 10 {
		t.Fatalf("got %v; want record 1 outside of 4 to 10", err)
	}
}
