package sidebucket

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/sys/backoff"
)

// recreate gives a side bucket the data bucket's storage, which no update of a stream can do.
//
// It copies the permit and the roster, in which a node that is cut off must stay. Sessions and leaders start
// again by themselves. Artifacts may be the only copy of some rows, so it refuses to delete them.
func (s *Set) recreate(ctx context.Context, k Kind) error {
	old, err := s.prove(ctx, k)
	if err != nil {
		return err
	}
	data, err := s.dataInfo(ctx)
	if err != nil {
		return err
	}
	c := s.config(k, &data.Config)
	if c.MaxBytes >= 0 {
		c.MaxBytes = max(c.MaxBytes, moveBytes(k, old.Info))
	}
	if k == Files {
		if c, err = s.filesConfig(ctx, data); err != nil {
			return err
		}
	}
	var kept []message
	if k != Heartbeats && k != Turns {
		if kept, err = s.contents(ctx, k, old.Info); err != nil {
			return err
		}
	}
	if k == Roster {
		if err := s.CheckComplete(ctx, old.Info.Created); err != nil { // a copy of an incomplete roster is incomplete too
			return err
		}
		if err := s.setMark(ctx, markOf(old.Info.Created)); err != nil {
			return err
		}
	}
	ctx = context.WithoutCancel(ctx) // from here on, only this process may have the contents
	create := func(c *jetstream.StreamConfig) error {
		return insist(ctx, func() error {
			_, err := s.create(ctx, k, c, nil)
			return err
		})
	}
	if err := insist(ctx, func() error { return s.delete(ctx, c.Name) }); err != nil {
		return err
	}
	refused := create(&c)
	if refused != nil {
		if err := create(&old.Info.Config); err != nil {
			return errors.Join(refused, err)
		}
	}
	err = s.refill(ctx, kept)
	if err == nil && k == Roster {
		err = insist(ctx, func() error { return s.AcceptRoster(ctx) })
	}
	return errors.Join(refused, err)
}

// moveBytes returns the size limit of a side bucket after a move. The object store gets more if the account has room.
func moveBytes(k Kind, old *jetstream.StreamInfo) int64 {
	if k == Files {
		return leastStore
	}
	return max(k.MaxBytes(), 2*int64(old.State.Bytes))
}

// contents returns the values of a key-value bucket, once it is sure that they may be written back.
func (s *Set) contents(ctx context.Context, k Kind, info *jetstream.StreamInfo) (all []message, err error) {
	stream := s.stream(k)
	if k.holdsArtifacts() && info.State.Msgs > 0 {
		return nil, &Error{
			text:    fmt.Sprintf("stream %s has %s, unlike its data bucket, and holds artifacts that can't be moved", stream, storageText(info.Config.Storage)),
			hint:    fmt.Sprintf("if running nodes have all rows, they will export again; run: nats stream purge %s && %s", stream, s.command("check", "--fix")),
			matches: []error{ErrSettings},
		}
	}
	// A key that is written meanwhile moves to the end, so the loop is bounded by a count and not by a revision.
	for from := uint64(1); uint64(len(all)) < 4*info.State.Msgs; {
		m, err := s.message(ctx, stream, map[string]any{"seq": from, "next_by_subj": ">"})
		if err != nil {
			return nil, err
		}
		if m.Seq == 0 {
			break
		}
		all, from = append(all, m), m.Seq+1
	}
	if len(all) > 0 { // the key exists, so this stores nothing
		err = s.putIfAbsent(ctx, all[len(all)-1])
	}
	return all, err
}

// refill writes the newest value of each key, unless a node has written the key since. The oldest keys come first: they
// are those of nodes that can't write them again.
func (s *Set) refill(ctx context.Context, all []message) error {
	newest := map[string]uint64{}
	for _, m := range all {
		newest[m.Subject] = m.Seq
	}
	for _, m := range all {
		if len(m.Data) == 0 || m.Seq != newest[m.Subject] { // a delete marker, or a replaced value
			continue
		}
		if err := insist(ctx, func() error { return s.putIfAbsent(ctx, m) }); err != nil {
			return err
		}
	}
	return nil
}

// insist repeats a step that fails, ten times at most, unless a right or room is missing.
func insist(ctx context.Context, step func() error) (err error) {
	for range 10 {
		err = step()
		if err == nil || errors.Is(err, nats.ErrPermissionViolation) || errors.Is(err, ErrNoRoom) || backoff.Sleep(ctx, time.Second) != nil {
			break
		}
	}
	return err
}

// codeWriteInFlight is a cluster's refusal of a conditional write while another write of the key awaits its quorum.
const codeWriteInFlight = 10164

func (s *Set) putIfAbsent(ctx context.Context, m message) error {
	put := &nats.Msg{Subject: m.Subject, Data: m.Data, Header: nats.Header{jetstream.ExpectedLastSubjSeqHeader: {"0"}}}
	if s.prefix != jetstream.DefaultAPIPrefix {
		put.Subject = s.prefix + put.Subject
	}
	err := s.api.Exchange(ctx, put, nil)
	if err != nil && !hasCode(err, jetstream.JSErrCodeStreamWrongLastSequence) && !hasCode(err, codeWriteInFlight) {
		return fmt.Errorf("copy %s: %w", m.Subject, err)
	}
	return nil
}
