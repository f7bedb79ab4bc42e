package side

import (
	"context"
	"errors"
	"fmt"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
)

// recreate gives a side bucket the data bucket's storage, which no update of a stream can do.
//
// It copies the manifests, the permit and the roster, in which a node that is cut off must stay. Sessions and leaders start
// again by themselves. The files of artifacts may be the only copy of some rows, so it refuses to delete them.
func (s *Set) recreate(ctx context.Context, k Kind) error {
	old, err := s.Find(ctx, k)
	if err != nil {
		return err
	}
	data, err := s.dataInfo(ctx)
	if err != nil {
		return err
	}
	c := s.config(k, &data.Config)
	c.MaxBytes = max(c.MaxBytes, 2*int64(old.Info.State.Bytes))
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
	if err := s.delete(ctx, c.Name); err != nil {
		return err
	}
	ctx = context.WithoutCancel(ctx) // only this process has the contents now
	_, refused := s.create(ctx, k, &c)
	if refused != nil {
		if _, err := s.create(ctx, k, &old.Info.Config); err != nil {
			return errors.Join(refused, err)
		}
	}
	return errors.Join(refused, s.refill(ctx, kept))
}

// contents returns the values of a key-value bucket, once it is sure that they may be written back.
func (s *Set) contents(ctx context.Context, k Kind, info *jetstream.StreamInfo) (all []message, err error) {
	stream := s.stream(k)
	if k == Files && info.State.Msgs > 0 {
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

// refill writes the newest value of each key, unless a node has written the key since.
func (s *Set) refill(ctx context.Context, all []message) error {
	for i := len(all) - 1; i >= 0; i-- {
		if len(all[i].Data) == 0 { // a delete marker
			continue
		}
		if err := s.putIfAbsent(ctx, all[i]); err != nil {
			return err
		}
	}
	return nil
}

// codeWriteInFlight is a cluster's refusal of a conditional write while another write of the key awaits its quorum.
const codeWriteInFlight = 10164

func (s *Set) putIfAbsent(ctx context.Context, m message) error {
	put := &nats.Msg{Subject: m.Subject, Data: m.Data, Header: nats.Header{jetstream.ExpectedLastSubjSeqHeader: {"0"}}}
	if s.prefix != jetstream.DefaultAPIPrefix {
		put.Subject = s.prefix + put.Subject
	}
	err := s.exchange(ctx, put, nil)
	if err != nil && !hasCode(err, jetstream.JSErrCodeStreamWrongLastSequence) && !hasCode(err, codeWriteInFlight) {
		return fmt.Errorf("copy %s: %w", m.Subject, err)
	}
	return nil
}
