package streamchaos

import (
	"bytes"
	"sync"

	"github.com/typedfold/fold/internal/testkit/natstest"
)

// proxy is a relay whose target may change, and whose refusals may overlap. It is safe for concurrent use.
type proxy struct {
	*natstest.Relay
	// change rewrites what clients send.
	change []swap

	mu       sync.Mutex
	to       string
	refusals int
}

// swap replaces bytes by as many others.
type swap struct{ from, to []byte }

func newProxy(change ...swap) (p *proxy, err error) {
	p = &proxy{change: change}
	if p.Relay, err = natstest.StartRelay(natstest.Quality{}, p.target); err != nil {
		return nil, err
	}
	if len(change) > 0 {
		p.Rewrite(p.swap)
	}
	return p, nil
}

// point sets where new connections lead.
func (p *proxy) point(to string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.to = to
}

func (p *proxy) target() string {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.refusals > 0 {
		return ""
	}
	return p.to
}

// cut breaks every connection. What is held back in it is lost.
func (p *proxy) cut() { p.Set(natstest.Carrying) }

// refuse refuses new connections from now on; admit ends one refusal.
func (p *proxy) refuse() { p.addRefusals(1) }
func (p *proxy) admit()  { p.addRefusals(-1) }

func (p *proxy) addRefusals(n int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.refusals += n
}

// swap rewrites b, and says how many bytes at its end must wait for what follows.
func (p *proxy) swap(b []byte) (kept int) {
	for _, c := range p.change {
		for at := 0; ; {
			i := bytes.Index(b[at:], c.from)
			if i < 0 {
				break
			}
			at += i + copy(b[at+i:], c.to)
		}
		for n := min(len(b), len(c.from)-1); n > kept; n-- {
			if bytes.HasSuffix(b, c.from[:n]) {
				kept = n
			}
		}
	}
	return kept
}
