package partitions

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/nats-io/nats.go"
)

// prober detects that two leaders of a stream get the same message. Its messages expect another stream, so each leader
// refuses them, and nothing is stored.
type prober struct {
	conns []*nats.Conn // one on each server
	sent  int

	mu      sync.Mutex
	answers map[string]int // by reply subject
}

// listen adds a connection. It must be called before a partition, so that all servers know the subscription.
func (p *prober) listen(nc *nats.Conn) error {
	_, err := nc.Subscribe(fmt.Sprintf("probe.%d.*", len(p.conns)), func(m *nats.Msg) {
		p.mu.Lock()
		defer p.mu.Unlock()
		if p.answers != nil && len(m.Data) > 0 { // "no responders" is empty
			p.answers[m.Subject]++
		}
	})
	p.conns = append(p.conns, nc)
	return err
}

// windows probes through each server for a time, and returns the streams that have answered a message twice.
func (p *prober) windows(ctx context.Context, loads []load, d time.Duration) (streams []string, _ error) {
	p.mu.Lock()
	p.answers = map[string]int{}
	p.mu.Unlock()
	replies := make([][]string, len(loads))
	for end := time.Now().Add(d); time.Now().Before(end) && ctx.Err() == nil; pause(ctx, 20*time.Millisecond) {
		for server, nc := range p.conns {
			for i, l := range loads {
				p.sent++
				m := &nats.Msg{Subject: l.subject(), Reply: fmt.Sprintf("probe.%d.%d", server, p.sent),
					Header: nats.Header{nats.ExpectedStreamHdr: {"none"}}}
				if err := nc.PublishMsg(m); err != nil {
					return nil, fmt.Errorf("probe %s: %w", serverName(server), err)
				}
				replies[i] = append(replies[i], m.Reply)
			}
		}
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	for i, l := range loads {
		if slices.ContainsFunc(replies[i], func(reply string) bool { return p.answers[reply] > 1 }) {
			streams = append(streams, l.stream())
		}
	}
	return streams, nil
}
