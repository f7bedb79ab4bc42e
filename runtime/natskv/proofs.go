package natskv

import (
	"context"
	"sync"
)

// proofs lets the callers that must confirm a read share one confirmation. The zero value is ready.
type proofs struct {
	mu      sync.Mutex
	running map[string]*proof // by key, and "" for all keys
}

// proof is one confirmation. Its results are set once done is closed.
type proof struct {
	done chan struct{}
	read keyRead
	err  error
}

// share returns the result of a call of prove, which may be another caller's with the same key.
//
// A call that is under way already may have sent its marker before this caller's read, so only a later one counts. If
// that fails, as when its own caller's context ends, this caller tries again.
func (p *proofs) share(ctx context.Context, key string, prove func(context.Context) (keyRead, error)) (keyRead, error) {
	for beganLater := false; ; beganLater = true {
		running, own := p.start(key)
		if own {
			defer p.finish(key, running)
			running.read, running.err = prove(ctx)
			return running.read, running.err
		}
		select {
		case <-running.done:
			if beganLater && running.err == nil {
				return running.read, nil
			}
		case <-ctx.Done():
			return keyRead{}, ctx.Err()
		}
	}
}

// start returns the key's proof, and whether it is new.
func (p *proofs) start(key string) (_ *proof, own bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if running := p.running[key]; running != nil {
		return running, false
	}
	if p.running == nil {
		p.running = map[string]*proof{}
	}
	p.running[key] = &proof{done: make(chan struct{})}
	return p.running[key], true
}

func (p *proofs) finish(key string, running *proof) {
	p.mu.Lock()
	defer p.mu.Unlock()
	delete(p.running, key)
	close(running.done)
}
