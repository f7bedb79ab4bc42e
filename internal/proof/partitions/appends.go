package partitions

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"sync/atomic"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/typedfold/fold/client"
	"github.com/typedfold/fold/internal/nova/frame"
	"github.com/typedfold/fold/internal/proof/partitions/judge"
	"github.com/typedfold/fold/server"
)

const (
	novaAddr   = "nova://partitions/log"
	novaStream = "NOVA=partitions=log"
	novaFrames = "nova.partitions.log.r" // the subject of its frames
)

// appends is the workload Appends. It has a nova server in this process beside each nats-server.
type appends struct {
	recorder
	servers []*server.Server
	clients []*client.Client
	tail    atomic.Uint64 // that a client has seen last
}

func (a *appends) stream() string  { return novaStream }
func (a *appends) subject() string { return novaFrames }

// pace keeps few calls in flight, since porcupine sees them all as calls on one key.
func (a *appends) pace() pace {
	return pace{clients: size, every: 40 * time.Millisecond, inFlight: 5, takeover: 1200 * time.Millisecond,
		verbs: []judge.Verb{judge.Append, judge.Append, judge.Match, judge.Match, judge.Tail}}
}

func (a *appends) start(ctx context.Context, w *world) error {
	for i := range size {
		config := server.Config{URL: w.urls(size + i), Connect: []nats.Option{nats.DontRandomize()}}
		var s *server.Server
		if err := retry(ctx, func(ctx context.Context) (err error) {
			s, err = server.Open(ctx, config, server.Options{Logger: w.log.With("node", fmt.Sprint("nova-", i))})
			return err
		}); err != nil {
			return fmt.Errorf("open nova: %w", err)
		}
		a.servers = append(a.servers, s)
		l, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			return err
		}
		go func() { _ = s.Serve(l) }() // if it ends early, the last writes of the run fail
		c, err := client.New("http://" + l.Addr().String())
		if err != nil {
			return err
		}
		a.clients = append(a.clients, c)
	}
	return retry(ctx, func(ctx context.Context) error {
		err := a.clients[0].CreateStream(ctx, novaAddr, client.StreamConfig{Replicas: size})
		if errors.Is(err, client.ErrExists) { // from an earlier try
			return nil
		}
		return err
	})
}

func (a *appends) close() {
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	for _, s := range a.servers {
		_ = s.Shutdown(ctx) // no call is in flight
	}
	a.servers = nil
}

// reconnect does nothing, since a nova server keeps its connection to itself.
func (a *appends) reconnect() {}

func (a *appends) call(ctx context.Context, i int, verb judge.Verb, r *rand.Rand) *judge.Call {
	c := a.begin(fmt.Sprint("nova-", i), verb, r)
	through, records := a.clients[i].Presenting(c.Token), client.Bodies([]byte(c.ID), []byte(c.ID))
	var (
		result *client.AppendResult
		tail   client.Tail
		err    error
	)
	switch verb {
	case judge.Fence:
		tail, err = through.Fence(ctx, novaAddr, c.ID)
	case judge.Tail:
		tail, err = through.Tail(ctx, novaAddr)
	case judge.Append:
		result, err = through.Append(ctx, novaAddr, records...)
	case judge.Match:
		c.At = a.tail.Load()
		result, err = through.AppendMatch(ctx, novaAddr, c.At, records...)
	}
	outcome := judge.Failed
	switch miss, missed := errors.AsType[*client.SequenceError](err); {
	case err == nil:
		if result != nil {
			tail = result.End
		}
		outcome, c.Rev = judge.OK, tail.SeqNum
		a.tail.Store(tail.SeqNum)
	case errors.Is(err, client.ErrOutcomeUnknown), missed && miss.Resent:
		outcome = judge.Unknown
	case missed:
		outcome = judge.Conflict
	case errors.Is(err, client.ErrFencedOut):
		outcome = judge.FencedOut
	case errors.Is(err, client.ErrUnavailable):
		outcome = judge.NotWritten
	}
	a.end(c, outcome, err)
	return c
}

// entries decodes the frames itself, since a read through nova shows no fences. It counts the records, so that a
// frame with wrong numbers shows as an append at another revision.
func (a *appends) entries(messages []message) (entries []judge.Entry, _ error) {
	var records, fence uint64
	for _, m := range messages {
		if m.Subject != novaFrames {
			continue
		}
		f, err := frame.Parse(m.Data)
		if err != nil {
			return nil, fmt.Errorf("sequence %d: %w", m.Seq, err)
		}
		if f.State.Fence != fence {
			entries, fence = append(entries, judge.Entry{Rev: records, ID: f.State.Token, Fence: true}), f.State.Fence
		}
		for _, b := range f.Batches {
			for _, record := range b.Records {
				records++
				entries = append(entries, judge.Entry{Rev: records, ID: string(record.Body)})
			}
		}
	}
	return entries, nil
}
