package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/spf13/cobra"

	"github.com/typedfold/fold/client"
	"github.com/typedfold/fold/internal/cli"
	"github.com/typedfold/fold/internal/nova"
	"github.com/typedfold/fold/internal/sys/backoff"
)

// appended is the result of nova append.
type appended struct {
	Records uint64 `json:"records"`
	// Start is the first record and End is one past the last. Other writers' records may be in between.
	Start *position `json:"start,omitempty"`
	End   *position `json:"end,omitempty"`
	Tail  *position `json:"tail,omitempty"`
}

func (a *appended) add(n uint64, r *client.AppendResult) {
	if a.Start == nil {
		a.Start = new(positionOf(r.Start))
	}
	a.End, a.Tail = new(positionOf(r.End)), new(positionOf(r.Tail))
	a.Records += n
}

func (a *appended) String() string {
	if a.Records == 0 {
		return "Nothing was appended."
	}
	text := fmt.Sprintf("%s appended, %d to %d", records(a.Records), a.Start.SeqNum, a.End.SeqNum-1)
	if a.Records == 1 {
		text = fmt.Sprintf("1 record appended, %d", a.Start.SeqNum)
	}
	if between := a.End.SeqNum - a.Start.SeqNum - a.Records; between > 0 {
		text += fmt.Sprintf(", with %s of others between", records(between))
	}
	return fmt.Sprintf("%s; the tail is %d.", text, a.Tail.SeqNum)
}

// partialError is a failed append, with the part that succeeded.
type partialError struct {
	done    appended
	err     error
	inDoubt *lineRange
}

func (e *partialError) Error() string { return e.err.Error() }
func (e *partialError) Unwrap() error { return e.err }

type appendFlags struct {
	clientFlags
	match         uint64
	token         string
	linger        time.Duration
	lingers       bool // linger was given
	format, input string
}

func (p *program) appendVerb() *cobra.Command {
	var f appendFlags
	c := &cobra.Command{
		Use:   "append ADDR",
		Short: "Append the lines of the standard input, or of a file",
		Long: `Append each line of the standard input, or of a file, as a record.

After a lost connection the command reads the stream to find out what was stored, and resends only the rest.
If it can't tell, it stops and names the lines in doubt.

With --match-seq-num the append succeeds only if the records get consecutive sequence numbers from that one.
A batch is then resent only if it was certainly not written.
The input is split into batches of up to 1,000 records or 1 MiB, which are appended atomically, one at a time.
If NATS or a proxy refuses a batch as too large, it is split further.
A batch is sent when it is full or the input ends. For an input with pauses, --linger sends it after that time.`,
		Args: cli.Args(1, 1, addrIs),
		RunE: func(c *cobra.Command, args []string) error {
			cl, err := f.client(p)
			if err != nil {
				return err
			}
			if err := checkFormat(f.format); err != nil {
				return err
			}
			if f.linger < 0 {
				return cli.Usage("", "--linger must not be negative, got %v", f.linger)
			}
			in := p.in
			isFile := f.input != "" && f.input != "-"
			if isFile {
				file, err := os.Open(f.input)
				if err != nil {
					return cli.Usage("", "--input: %w", err)
				}
				defer func() { _ = file.Close() }() // it was only read
				in = file
			}
			f.lingers = c.Flags().Changed("linger")
			a := appender{c: cl, addr: args[0], f: f, in: newRecordReader(in, f.format, p.Stderr)}
			a.trail.Read = a.sightings
			stop := cli.Progress(p.progressAfter, func(elapsed time.Duration) {
				fmt.Fprintf(p.Stderr, "nova: %s appended (%v)\n", records(a.acked.Load()), elapsed.Round(time.Second))
			})
			if c.Flags().Changed("match-seq-num") {
				err = a.matching(c.Context(), f.match)
			} else {
				err = a.plain(c.Context())
			}
			if err == nil {
				err = a.checkResent(c.Context())
			}
			stop()
			if isFile && errors.As(err, new(*inputError)) {
				err = fmt.Errorf("%s: %w", f.input, err)
			}
			if err != nil {
				return &partialError{a.done, err, a.inDoubt}
			}
			p.Print(a.done, func(w io.Writer) { fmt.Fprintln(w, &a.done) })
			return nil
		},
	}
	f.add(c)
	c.Flags().Uint64Var(&f.match, "match-seq-num", 0, "the `number` that the first record must get")
	c.Flags().StringVar(&f.token, "fencing-token", "", "the fencing `token` to present")
	c.Flags().DurationVar(&f.linger, "linger", 5*time.Millisecond, "how long to wait for more records before sending a batch; with --match-seq-num it applies only if given")
	c.Flags().StringVar(&f.format, "format", formatText, formatHelp)
	c.Flags().StringVarP(&f.input, "input", "i", "", "`file` to read instead of the standard input")
	return c
}

// appender is the state of one nova append.
type appender struct {
	c     *client.Client
	addr  string
	f     appendFlags
	in    *recordReader
	acked atomic.Uint64 // done.Records, for the progress report
	done  appended

	trail   nova.Trail
	inDoubt *lineRange
}

// matching appends conditional batches one at a time, each expecting the end of the previous one.
func (a *appender) matching(ctx context.Context, first uint64) error {
	view := a.c.Presenting(a.f.token)
	reading, stop := context.WithCancel(ctx)
	defer stop()
	late, cancel := withGrace(ctx)
	defer cancel()
	b := batcher{in: readAll(reading, a.in), bytes: nova.MaxBatchBytes, linger: a.f.linger, lingers: a.f.lingers}
	for {
		batch, err := b.next(ctx)
		switch {
		case err != nil:
			return err
		case ctx.Err() != nil:
			return errInterrupted
		case len(batch) == 0 && a.done.Records == 0:
			return cli.Usage("", "the input has no record, so there is nothing to append at %d", first)
		case len(batch) == 0:
			return nil
		}
		err = a.send(ctx, &b, batch, func(part []client.Record) (*client.AppendResult, error) {
			return view.AppendMatch(late, a.addr, first+a.done.Records, part...)
		})
		if err != nil {
			return err
		}
	}
}

// appendCall appends one batch by a request of its own.
type appendCall func([]client.Record) (*client.AppendResult, error)

// send appends a batch of b with call. If the batch is refused as too large, send appends it in halves, and b makes
// smaller ones from then on. The limits of NATS and of a proxy are not known in advance.
func (a *appender) send(ctx context.Context, b *batcher, batch []inputRecord, call appendCall) error {
	bare := make([]client.Record, len(batch))
	for i := range batch {
		bare[i] = batch[i].Record
	}
	r, err := a.persist(ctx, bare, call)
	if mayBeStored(err) {
		a.doubt(batch[0].line, batch[len(batch)-1].line)
	}
	if err == nil {
		a.done.add(uint64(len(batch)), r)
		a.acked.Add(uint64(len(batch)))
		return nil
	}
	if len(batch) == 1 || !tooLarge(err) {
		return err
	}
	size := 0
	for i := range batch {
		size += batch[i].Bytes()
	}
	b.bytes = min(b.bytes, size/4*3)
	if err := a.send(ctx, b, batch[:len(batch)/2], call); err != nil {
		return err
	}
	return a.send(ctx, b, batch[len(batch)/2:], call)
}

// persist appends a batch with call. While the server says that nothing was written, as in a restart, it tries again
// until --timeout. The first batch gets one attempt, so that a wrong address fails at once.
func (a *appender) persist(ctx context.Context, batch []client.Record, call appendCall) (*client.AppendResult, error) {
	ctx, cancel := within(ctx, a.f.timeout)
	defer cancel()
	for attempt := 0; ; attempt++ {
		r, err := call(batch)
		if a.done.Records == 0 || !errors.Is(err, client.ErrUnavailable) {
			return r, err
		}
		if pauseBefore(ctx, attempt) != nil {
			return nil, err
		}
	}
}

// pauseBefore waits before a retry, counted from 0.
func pauseBefore(ctx context.Context, retry int) error {
	return backoff.Sleep(ctx, backoff.Shorten(backoff.Double(50*time.Millisecond, retry, 2*time.Second)))
}

// tooLarge reports whether a batch was refused for its size, so that nothing of it was written. The server's reason
// reaches the client only as text.
func tooLarge(err error) bool {
	return errors.As(err, new(*client.InvalidError)) &&
		(errors.Is(err, nova.ErrProxyLimit) || strings.Contains(err.Error(), nova.TextTooLarge))
}

// plain appends records as they are read, with many in flight.
func (a *appender) plain(ctx context.Context) (err error) {
	opening, cancel := within(nova.WithTrail(ctx, &a.trail), a.f.timeout)
	p, err := a.c.OpenStream(opening, a.addr, client.WithFencingToken(a.f.token), client.WithLinger(a.f.linger))
	cancel()
	if errors.Is(err, client.ErrNeedsHTTP2) {
		return a.withoutSession(ctx)
	}
	if err != nil {
		return err
	}
	late, cancelLate := withGrace(ctx)
	defer cancelLate()
	reading, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	tickets := make(chan lineTicket, maxTickets)
	var failed error
	fail := func(err error) {
		failed = cmp.Or(failed, err)
		stop(err)
	}
	var settled sync.WaitGroup
	settled.Go(func() {
		for t := range tickets {
			a.settle(late, t, fail)
		}
	})
	unqueued, readErr := a.submit(reading, p, tickets)
	close(tickets)
	closing, cancel := within(late, a.f.timeout)
	defer cancel()
	closeErr := p.Close(closing)
	settled.Wait()
	if unqueued.Ticket != nil {
		a.settle(late, unqueued, fail)
	}
	switch {
	case a.inDoubt != nil && late.Err() != nil:
		return fmt.Errorf("%w: %w: the last records were not acknowledged", errInterrupted, client.ErrOutcomeUnknown)
	case errors.As(failed, new(*timeoutError)) && a.inDoubt != nil:
		return fmt.Errorf("%w: %w", client.ErrOutcomeUnknown, failed)
	case errors.As(failed, new(*timeoutError)):
		return fmt.Errorf("%w: %w", client.ErrUnavailable, failed)
	case failed != nil && late.Err() == nil:
		return failed
	case ctx.Err() != nil:
		return errInterrupted
	case readErr != nil:
		return readErr
	case closeErr != nil:
		return cmp.Or(context.Cause(closing), closeErr)
	}
	return nil
}

// withoutSession appends one batch per request, which works over HTTP/1.1. Batches stay well below 1 MiB, the default limit
// of NATS and of many proxies.
func (a *appender) withoutSession(ctx context.Context) error {
	reading, stop := context.WithCancel(ctx)
	defer stop()
	late, cancel := withGrace(ctx)
	defer cancel()
	b := batcher{in: readAll(reading, a.in), bytes: nova.MaxBatchBytes / 2, linger: a.f.linger, lingers: true, partial: true}
	if tail, err := a.c.Tail(ctx, a.addr); err == nil { // the token may be one that can only append
		a.trail.Advance(nova.Span{Start: tail.SeqNum, End: tail.SeqNum})
	}
	for {
		batch, err := b.next(ctx)
		if ctx.Err() != nil {
			return errInterrupted
		}
		if len(batch) == 0 {
			return err
		}
		err = a.send(ctx, &b, batch, func(part []client.Record) (*client.AppendResult, error) {
			return a.appendOnce(ctx, late, part)
		})
		if err != nil {
			return err
		}
	}
}

// maxTickets limits the unacknowledged records. The producer limits their bytes.
const maxTickets = 16 << 10

// lineTicket is the pending result of a line.
type lineTicket struct {
	*client.Ticket
	line uint64
}

// submit queues records until the input ends or ctx is done. It does not wait for a blocked read of the input. It
// returns the last ticket if tickets had no room for it.
func (a *appender) submit(ctx context.Context, p *client.Producer, tickets chan<- lineTicket) (lineTicket, error) {
	in := readAll(ctx, a.in)
	for {
		select {
		case rec, ok := <-in.records:
			if !ok {
				return lineTicket{}, in.err
			}
			t := lineTicket{p.Submit(ctx, rec.Record), rec.line}
			select {
			case tickets <- t:
			case <-ctx.Done():
				return t, ctx.Err()
			}
		case <-p.Done(): // report a fence without waiting for more input
			return lineTicket{}, p.Err()
		case <-ctx.Done():
			return lineTicket{}, ctx.Err()
		}
	}
}

// settle waits for one line's result. It calls fail with an error, or if the result is late. fail must lead to the end
// of the producer, which gives every ticket its result.
func (a *appender) settle(ctx context.Context, t lineTicket, fail func(error)) {
	waiting, cancel := within(ctx, a.f.timeout)
	defer cancel()
	r, err := t.Wait(waiting)
	if err != nil && waiting.Err() != nil {
		fail(context.Cause(waiting))
		r, err = t.Wait(context.WithoutCancel(ctx))
	}
	if mayBeStored(err) || (err == nil && a.inDoubt != nil) {
		a.doubt(t.line, t.line)
	}
	if err != nil {
		fail(err)
		return
	}
	a.done.add(1, r)
	a.acked.Add(1)
}
