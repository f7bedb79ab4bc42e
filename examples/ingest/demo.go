package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strings"
	"sync"
	"time"

	"github.com/typedfold/fold/client"
	"github.com/typedfold/fold/examples/quickstart/streamdemo"
)

const readings = "nova://ingest/readings"

// asWorker is set for the processes that demo starts.
const asWorker = "INGEST_WORKER"

// demo runs a server and two workers, kills the first owner with SIGKILL in the middle, and checks what the stream holds.
func demo(ctx context.Context, items uint64, out io.Writer) (err error) {
	url, stop, err := streamdemo.Start(ctx)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, stop()) }()
	c, err := client.New(url)
	if err != nil {
		return err
	}
	if err := c.CreateStream(ctx, readings, client.StreamConfig{}); err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel() // stops the remaining workers
	owned := make(chan *process, 16)
	var all []*process
	for _, name := range []string{"a", "b"} {
		w, err := startWorker(ctx, url, name, items, out, owned)
		if err != nil {
			return err
		}
		all = append(all, w)
	}
	defer func() {
		cancel()
		for _, w := range all {
			<-w.ended
		}
	}()
	first, err := firstOwner(ctx, owned, all)
	if err != nil {
		return err
	}
	tail, err := reach(ctx, c, items/3, all)
	if err != nil {
		return err
	}
	token, err := c.FencingToken(ctx, readings)
	if err != nil {
		return err
	}
	fmt.Fprintf(out, "kill -9 %s, the owner by %s, at %d of %d\n", first.name, token, tail, items)
	if err := first.cmd.Process.Kill(); err != nil {
		return err
	}
	for _, w := range all {
		select {
		case <-w.ended:
		case <-ctx.Done():
			return ctx.Err()
		}
		if w != first && w.err != nil {
			return fmt.Errorf("worker %s: %w", w.name, w.err)
		}
	}
	return check(ctx, c, items, token, out)
}

// check verifies that the first owner's token is fenced out and that each item appears once.
func check(ctx context.Context, c *client.Client, items uint64, old string, out io.Writer) error {
	_, err := c.Presenting(old).AppendMatch(ctx, readings, items, client.Bodies([]byte("late"))...)
	if !errors.Is(err, client.ErrFencedOut) {
		return fmt.Errorf("append with the first owner's token returned %v, want ErrFencedOut", err)
	}
	fmt.Fprintf(out, "an append by the first owner's token: %v\n", err)
	next := uint64(0)
	for rec, err := range c.Read(ctx, readings, client.ReadOptions{}) {
		if err != nil {
			return err
		}
		item, err := itemOf(rec)
		if err != nil {
			return err
		}
		if item != next || rec.SeqNum != next {
			return fmt.Errorf("record %d is item %d, not item %d", rec.SeqNum, item, next)
		}
		next++
	}
	if next != items {
		return fmt.Errorf("the stream has %d items of %d", next, items)
	}
	fmt.Fprintf(out, "ok: %d items, each exactly once and in order\n", next)
	return nil
}

// firstOwner waits for the first worker that owns the stream.
func firstOwner(ctx context.Context, owned <-chan *process, all []*process) (*process, error) {
	gone := make(chan error, 1)
	go func() {
		for _, w := range all {
			<-w.ended
		}
		gone <- noneLeft(all)
	}()
	select {
	case first := <-owned:
		return first, nil
	case err := <-gone:
		return nil, err
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// noneLeft returns the workers' errors once all have exited, and nil until then.
func noneLeft(all []*process) error {
	why := []error{errors.New("every worker has ended")}
	for _, w := range all {
		select {
		case <-w.ended:
			why = append(why, w.err)
		default:
			return nil
		}
	}
	return errors.Join(why...)
}

// reach waits until the stream has n records or all workers have exited.
func reach(ctx context.Context, c *client.Client, n uint64, all []*process) (uint64, error) {
	for {
		gone := noneLeft(all)
		tail, err := c.Tail(ctx, readings)
		if err != nil || tail.SeqNum >= n {
			return tail.SeqNum, err
		}
		if gone != nil {
			return tail.SeqNum, gone
		}
		if !pause(ctx, 5*time.Millisecond) {
			return 0, ctx.Err()
		}
	}
}

// process is a worker in a process of its own.
type process struct {
	name  string
	cmd   *exec.Cmd
	ended chan struct{}
	err   error
}

// startWorker re-executes this program as a worker, and sends it on owned whenever it wins a term.
func startWorker(ctx context.Context, url, name string, items uint64, out io.Writer, owned chan<- *process) (*process, error) {
	self, err := os.Executable()
	if err != nil {
		return nil, err
	}
	w := &process{name: name, ended: make(chan struct{})}
	w.cmd = exec.CommandContext(ctx, self, "-server", url, "-worker", name, "-items", fmt.Sprint(items))
	w.cmd.Env = append(os.Environ(), asWorker+"=1")
	w.cmd.Stderr = os.Stderr
	text, err := w.cmd.StdoutPipe()
	if err != nil {
		return nil, err
	}
	if err := w.cmd.Start(); err != nil {
		return nil, err
	}
	go func() {
		defer close(w.ended)
		for lines := bufio.NewScanner(text); lines.Scan(); {
			fmt.Fprintln(out, lines.Text())
			if strings.HasPrefix(lines.Text(), name+" owns ") {
				select {
				case owned <- w:
				default:
				}
			}
		}
		w.err = w.cmd.Wait()
	}()
	return w, nil
}

// lines serializes writes from several goroutines.
type lines struct {
	mu sync.Mutex
	w  io.Writer
}

func (l *lines) Write(b []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.w.Write(b)
}
