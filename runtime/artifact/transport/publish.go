package transport

import (
	"bytes"
	"context"
	"errors"
	"fmt"

	"github.com/typedfold/fold/runtime/artifact"
	"github.com/typedfold/fold/runtime/artifact/objects"
	"github.com/typedfold/fold/runtime/protocol"
)

// pointerTries limits the swap attempts. A conflict means that another publisher succeeded.
const pointerTries = 8

// Outcome is the result of Publish.
type Outcome struct {
	// Published is true if the pointer was set to the artifact. Otherwise the artifact is
	// superseded by the one at By.
	Published bool
	By        protocol.Position
	// Unread is the error, if any, from reading the log. Publish then decided without it.
	Unread error
}

// Publish makes the artifact in dir, whose manifest is m, the newest one. It streams the payload,
// stores the manifest, and swaps the pointer. After an error or crash, the pointer is unchanged or
// refers to the complete artifact, and Publish can be retried.
//
// It returns a *LostError if part of the upload is removed before the swap. If the pointer already
// refers to the artifact, missing parts are uploaded again. It returns a *ForeignError if the
// pointer has another bucket or a scope that m does not cover. A pointer with a newer schema is not
// replaced either: it supersedes the artifact or causes a *SchemaError.
func (t *Transport) Publish(ctx context.Context, dir string, m artifact.Manifest, live Live) (Outcome, error) {
	out, err := t.publish(ctx, dir, m, live)
	if err != nil {
		return Outcome{}, fmt.Errorf("publish %q as %s: %w", t.base, Name(m), err)
	}
	return out, nil
}

func (t *Transport) publish(ctx context.Context, dir string, m artifact.Manifest, live Live) (Outcome, error) {
	// Skip the upload if the swap would be refused.
	p, err := t.propose(ctx, m, live)
	if err == nil && p.settled && p.out.Published {
		err = t.checkUploaded(ctx, m)
		p.settled = !errors.Is(err, ErrLost)
	}
	if p.settled || err != nil && !errors.Is(err, ErrLost) {
		return p.out, err
	}
	if err := t.upload(ctx, dir, m); err != nil {
		return Outcome{}, err
	}
	if err := t.store.Put(ctx, t.manifestKey(Name(m)), bytes.NewReader(m.Bytes())); err != nil {
		return Outcome{}, err
	}
	for range pointerTries {
		p, err := t.propose(ctx, m, live)
		if err != nil || p.settled {
			return p.out, err
		}
		// A prune may have removed the upload, and the pointer must not refer to it then. A prune
		// that decides after the swap keeps it. One that decided earlier deletes only uploads older
		// than four TTLs, when the round has timed out, and rereads the pointer before each delete.
		if err := t.checkUploaded(ctx, m); err != nil {
			return t.overtaken(ctx, m, live, err)
		}
		err = t.store.SwapPointer(ctx, t.pointerKey(), m.Bytes(), p.token)
		if err == nil {
			return Outcome{Published: true, Unread: p.out.Unread}, nil
		}
		if !errors.Is(err, objects.ErrConflict) {
			return Outcome{}, err
		}
	}
	return Outcome{}, fmt.Errorf("%w: %d tries", ErrContended, pointerTries)
}

// overtaken returns the outcome for an incomplete upload. If the pointer has moved past it, a prune
// may have removed it for that reason, and it counts as superseded.
func (t *Transport) overtaken(ctx context.Context, m artifact.Manifest, live Live, cause error) (Outcome, error) {
	if !errors.Is(cause, ErrLost) {
		return Outcome{}, cause
	}
	p, err := t.propose(ctx, m, live)
	switch {
	case err != nil:
		return Outcome{}, err
	case !p.settled:
		return Outcome{}, cause
	case p.out.Published: // another publisher uploaded it again
		err = t.checkUploaded(ctx, m)
	}
	return p.out, err
}

// proposal is the decision from reading the pointer and then the log. If settled, out is final;
// otherwise the pointer may be swapped using token.
type proposal struct {
	settled bool
	out     Outcome
	token   objects.Token
}

func (t *Transport) propose(ctx context.Context, m artifact.Manifest, live Live) (p proposal, err error) {
	raw, token, state, err := t.readPointer(ctx)
	if err != nil {
		return p, err
	}
	p.token = token
	if bytes.Equal(raw, m.Bytes()) {
		p.settled, p.out.Published = true, true
		return p, nil
	}
	if err := t.checkOwner(raw, state, &m); err != nil {
		return p, err
	}
	end, unread, fatal := live.end(ctx)
	if fatal != nil {
		return p, fatal
	}
	p.out.Unread = unread
	schema := 0
	if state.Present && !state.Readable {
		schema, state = peekPointer(raw)
	}
	switch {
	case !protocol.PointerPublishAllowed(state, positionOf(&m), end):
		p.settled, p.out.By = true, state.At
	case schema > artifact.Schema:
		return p, &SchemaError{Pointer: t.pointerKey(), Schema: schema}
	}
	return p, nil
}

// checkOwner returns a *ForeignError if the pointer has another bucket or a scope that m does not cover.
// Replacing it would leave that fold without an artifact. Unrecorded fields are not compared.
func (t *Transport) checkOwner(raw []byte, state protocol.PointerState, m *artifact.Manifest) error {
	if !state.Readable {
		return nil
	}
	there := current(raw)
	has := &there.Manifest
	e := &ForeignError{Key: t.base, Name: there.Name}
	switch {
	case has.Bucket != "" && m.Bucket != "" && has.Bucket != m.Bucket:
		e.What, e.Has, e.Want = "bucket", has.Bucket, m.Bucket
	case has.HasScope && m.HasScope && !m.Scope.Covers(has.Scope):
		e.What, e.Has, e.Want = "scope", has.Scope.String(), m.Scope.String()
	default:
		return nil
	}
	return e
}

// checkUploaded returns a *LostError unless the store has m's payload and manifest at their full sizes.
func (t *Transport) checkUploaded(ctx context.Context, m artifact.Manifest) error {
	name := Name(m)
	for _, part := range []struct {
		what, key string
		size      int64
	}{
		{"payload", t.payloadKey(name), m.PackedSize()},
		{"manifest", t.manifestKey(name), int64(len(m.Bytes()))},
	} {
		info, err := t.store.Stat(ctx, part.key)
		switch {
		case errors.Is(err, objects.ErrNotFound):
			return &LostError{Name: name, What: part.what, Want: part.size, Have: -1}
		case err != nil:
			return err
		case info.Size != part.size:
			return &LostError{Name: name, What: part.what, Want: part.size, Have: info.Size}
		}
	}
	return nil
}

func (t *Transport) upload(ctx context.Context, dir string, m artifact.Manifest) error {
	total, name := m.PackedSize(), Name(m)
	r := &packed{ctx: ctx, dir: dir, m: m}
	if t.progress != nil {
		r.moved = func(done int64) { t.progress(Progress{Name: name, Upload: true, Done: done, Total: total}) }
	}
	defer r.Close()
	return t.store.Put(ctx, t.payloadKey(name), r)
}
