package main

import (
	"context"
	"errors"
	"fmt"
	"iter"

	"github.com/typedfold/fold/client"
	"github.com/typedfold/fold/internal/cli"
	"github.com/typedfold/fold/internal/nova"
)

// lineRange is a range of the input's lines, counted from 1.
type lineRange struct {
	First uint64 `json:"first_line"`
	Last  uint64 `json:"last_line"`
}

func (r *lineRange) String() string {
	if r.First == r.Last {
		return fmt.Sprintf("line %d", r.First)
	}
	return fmt.Sprintf("lines %d to %d", r.First, r.Last)
}

// mayBeStored reports whether an append that failed with err may have stored its records.
func mayBeStored(err error) bool {
	return err != nil && failureOf(err, cli.ExitFailed).Outcome == nova.OutcomeUnknown
}

// doubt adds the lines up to last to those that may or may not be stored.
func (a *appender) doubt(first, last uint64) {
	if a.inDoubt == nil {
		a.inDoubt = &lineRange{First: first}
	}
	a.inDoubt.Last = last
}

// sightings is the Read of the appender's trail.
func (a *appender) sightings(ctx context.Context, span nova.Span) iter.Seq2[nova.Sighting, error] {
	return func(yield func(nova.Sighting, error) bool) {
		o := client.ReadOptions{SeqNum: span.Start, Limit: span.End - span.Start}
		for r, err := range a.c.Read(ctx, a.addr, o) {
			at := nova.Position{SeqNum: r.SeqNum, Timestamp: r.Timestamp}
			if !yield(nova.Sighting{Position: at, Digest: nova.DigestOf(r.Body, r.Headers)}, err) {
				return
			}
		}
	}
}

// appendOnce appends a batch by requests of its own. After a lost answer it looks for the batch in the stream, and
// sends it again only if it is missing. It stops doing so after --timeout, or when ctx is done. The requests run
// until late is done.
func (a *appender) appendOnce(ctx, late context.Context, batch []client.Record) (*client.AppendResult, error) {
	r, lost := a.c.Presenting(a.f.token).Append(late, a.addr, batch...)
	if lost == nil {
		a.trail.Advance(nova.Span{Start: r.Start.SeqNum, End: r.End.SeqNum})
	}
	if !errors.Is(lost, client.ErrOutcomeUnknown) {
		return r, lost
	}
	ctx, cancel := within(ctx, a.f.timeout)
	defer cancel()
	for attempt := 0; pauseBefore(ctx, attempt) == nil; attempt++ {
		r, err := a.findOrResend(ctx, batch)
		mayPass := errors.Is(err, client.ErrUnavailable) || errors.Is(err, client.ErrOutcomeUnknown) ||
			errors.As(err, new(*client.SequenceError)) || ctx.Err() != nil
		if err == nil {
			return r, nil
		}
		if !mayPass { // only its text is kept, since its type would say that nothing was written
			return nil, fmt.Errorf("%w; then: %s", lost, err.Error())
		}
	}
	return nil, lost
}

func (a *appender) findOrResend(ctx context.Context, batch []client.Record) (r *client.AppendResult, err error) {
	tail, err := a.c.Tail(ctx, a.addr)
	if err != nil {
		return nil, err
	}
	digests := make([]nova.Digest, len(batch))
	for i, rec := range batch {
		digests[i] = nova.DigestOf(rec.Body, rec.Headers)
	}
	found, err := a.trail.Find(ctx, tail.SeqNum, [][]nova.Digest{digests})
	view := a.c.Presenting(a.f.token)
	switch {
	case err != nil:
		return nil, err
	case len(found.Stored) > 0:
		at := found.Stored[0]
		return &client.AppendResult{Start: client.Tail(at[0]), End: client.Tail(at[1]), Tail: tail}, nil
	case found.Match != nil:
		r, err = view.AppendMatch(ctx, a.addr, *found.Match, batch...)
	default:
		r, err = view.Append(ctx, a.addr, batch...)
	}
	if err == nil {
		a.trail.Advance(nova.Span{Start: r.Start.SeqNum, End: r.End.SeqNum})
	}
	return r, err
}

// repeatedError means that the whole input is stored, but the first attempt of a resent batch has arrived after all.
type repeatedError struct {
	at   uint64
	hint string
}

func (e *repeatedError) Error() string {
	return fmt.Sprintf("some lines may be stored twice: they were resent, and the stream has them again at %d", e.at)
}
func (e *repeatedError) Hint() string { return e.hint }

// checkResent returns a *repeatedError if the stream has a second copy of lines that were resent.
func (a *appender) checkResent(ctx context.Context) error {
	ctx, cancel := within(ctx, a.f.timeout)
	defer cancel()
	at, found := a.trail.Repeated(ctx)
	if !found {
		return nil
	}
	read := commandLine(a.f.verb, "read", a.addr)
	read = fmt.Sprintf("%s --seq-num %d`", read[:len(read)-1], at)
	return &repeatedError{at, "every line is stored, so don't append them again; " + read + " begins with the copies"}
}
