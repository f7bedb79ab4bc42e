package sequencer

import (
	"context"

	"github.com/typedfold/fold/internal/kv/elect"
	"github.com/typedfold/fold/internal/nova"
	"github.com/typedfold/fold/runtime/protocol"
)

// Ballot is a request in the election of the stream's writer. The zero value only reads. Nodes exchange it as JSON.
type Ballot struct {
	Token string
	// Claims installs Token if the installed fence's number is After.
	Claims bool
	After  uint64
	// Beats is a heartbeat of Token, and Resigns makes it the last.
	Beats, Resigns bool
}

// heartbeats are those of the elected writer. They are not stored: after a takeover, candidates wait for a whole TTL.
type heartbeats struct {
	count    uint64
	resigned string // a token
}

// vote is a Ballot in the queue, and the heartbeats as of its admission.
type vote struct {
	Ballot
	seen heartbeats
}

// Elect handles the ballot, and returns the election's state at some moment after that.
func (l *Leader) Elect(ctx context.Context, b Ballot) (elect.Seen, error) {
	if err := nova.CheckToken(b.Token); err != nil {
		return elect.Seen{}, err
	}
	v := &vote{Ballot: b}
	s, err := l.ask(ctx, item{vote: v})
	if err != nil {
		return elect.Seen{}, err
	}
	return elect.Seen{Token: s.Token, Fence: s.Fence, Beat: v.seen.count, Resigned: s.Token != "" && s.Token == v.seen.resigned}, nil
}

func (l *Leader) admitVote(it *item) {
	v := it.vote
	if v.Beats && v.Token == l.cursor.Token {
		l.beats.count++
		if v.Resigns {
			l.beats.resigned = v.Token
		}
	}
	v.seen = l.beats
	v.seen.count += l.epoch.Number << 32
	if v.Claims && protocol.TermInstalls(v.After, l.cursor.Fence) && protocol.FenceInstalls(v.Token, l.cursor.Token) {
		it.fence = &v.Token
		l.admitFence(it)
		return
	}
	l.prove(withState(it.onState))
}
