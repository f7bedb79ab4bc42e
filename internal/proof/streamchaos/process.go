package streamchaos

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/typedfold/fold/internal/testkit/natstest"
)

// process is a child that is killed and started again under one name. It is safe for concurrent use.
type process struct {
	name string
	log  string               // the file of what it writes to stderr
	role func() (role, error) // asked anew at each start
	// at is called with the child's address.
	at func(addr string)
	// ended is called if a ready child exits by itself.
	ended func(error)

	mu  sync.Mutex
	run *natstest.Child // the latest that became ready, or nil
}

// start starts the child if there is none, and waits until it is ready. What ends before it is ready is started again, as
// a supervisor would: a node does not start while no nats-server answers.
func (p *process) start(ctx context.Context) error {
	for pause := 50 * time.Millisecond; ; pause = min(2*pause, time.Second) {
		err := p.tryStart(ctx)
		if err == nil || errors.Is(err, errNoStart) || ctx.Err() != nil {
			return err
		}
		select {
		case <-time.After(pause):
		case <-ctx.Done():
			return fmt.Errorf("%s: %w: %w", p.name, ctx.Err(), err)
		}
	}
}

// errNoStart marks a start failure that no retry fixes.
var errNoStart = errors.New("can't be started")

func (p *process) tryStart(ctx context.Context) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.run != nil {
		select {
		case <-p.run.Exited():
		default:
			return nil
		}
	}
	out := &readyLine{addr: make(chan string, 1)}
	child, err := p.spawn(out)
	if err != nil {
		return fmt.Errorf("%s: %w: %w", p.name, errNoStart, err)
	}
	limited, cancel := context.WithTimeout(ctx, startLimit)
	defer cancel()
	select {
	case addr := <-out.addr:
		p.run = child
		p.at(addr)
		return nil
	case <-child.Exited():
		return fmt.Errorf("%s: it ended: %s", p.name, tailOf(p.log))
	case <-limited.Done():
		child.Kill()
		return fmt.Errorf("%s: not ready: %w", p.name, limited.Err())
	}
}

// readyLine is a child's stdout. The child prints only its address there, in one write.
type readyLine struct {
	addr chan string
	seen bool
}

func (r *readyLine) Write(line []byte) (int, error) {
	if addr, ok := strings.CutPrefix(string(line), readyWord); ok && !r.seen {
		r.seen = true
		r.addr <- strings.TrimSpace(addr)
	}
	return len(line), nil
}

// spawn runs this program as a child.
func (p *process) spawn(out *readyLine) (*natstest.Child, error) {
	r, roleErr := p.role()
	env, envErr := json.Marshal(r)
	self, err := os.Executable()
	if err := errors.Join(roleErr, envErr, err); err != nil {
		return nil, err
	}
	log, err := os.OpenFile(p.log, os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o600)
	if err != nil {
		return nil, err
	}
	defer func() { _ = log.Close() }() // the child has its own
	cmd := exec.Command(self)
	cmd.Env = append(os.Environ(), childEnv+"="+string(env))
	cmd.Stdout, cmd.Stderr = out, log
	if _, err := cmd.StdinPipe(); err != nil { // the child ends when this process closes it by exiting
		return nil, err
	}
	return natstest.StartChild(cmd, func(state *os.ProcessState) {
		if out.seen {
			p.ended(fmt.Errorf("%s ended by itself: %v: %s", p.name, state, tailOf(p.log)))
		}
	})
}

// kill ends the child as kill -9 does, and waits until it is gone. Without one it does nothing.
func (p *process) kill() {
	p.signal(func(c *natstest.Child) error { c.Kill(); return nil })
}

// signal does something to the child, if there is one.
func (p *process) signal(f func(*natstest.Child) error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.run != nil {
		_ = f(p.run) // it may be gone
	}
}

// dump has a child write where its goroutines are, and end.
func dump(c *natstest.Child) error { return c.Signal(syscall.SIGQUIT) }

// tailOf returns the end of a file, for an error message.
func tailOf(file string) string {
	b, err := os.ReadFile(file)
	if err != nil {
		return err.Error()
	}
	const most = 4000
	return filepath.Base(file) + ": " + strings.TrimSpace(string(b[max(0, len(b)-most):]))
}
