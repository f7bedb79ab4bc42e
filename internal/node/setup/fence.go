package setup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/nats/kvstream"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/natskv"
)

// This file keeps a change of settings from removing the fence record, which would let every writer back in.

// threatensFence reports whether the change of one setting can make the server remove a fence record.
func threatensFence(name string, from, to *config) bool {
	switch name {
	case "max_age":
		return tighter(to.MaxAge, from.MaxAge)
	case "subject_delete_marker_ttl":
		aging := *to
		aging.MaxAge = max(from.MaxAge, to.MaxAge) // the removal of the max age may fail
		return !sparesExempt(&aging) && from.SubjectDeleteMarkerTTL > 0
	case "discard", "max_bytes":
		return discardsOld(to) && !discardsOld(from)
	}
	return false
}

// sparesExempt reports whether a message with the TTL "never" outlives the max age, also at a restart of the server.
func sparesExempt(c *config) bool {
	return c.MaxAge == 0 || (c.AllowMsgTTL && (c.SubjectDeleteMarkerTTL > 0 || c.Storage == jetstream.MemoryStorage))
}

// guardFence amends the results of wantedFindings if the bucket has a fencing token. It refuses the changes that would
// lose the token, and has a new max age exempt the token first.
func (b *Bucket) guardFence(ctx context.Context, findings []Finding, have *config, want Settings) []Finding {
	to := want.over(*have)
	threatens := func(f Finding) bool { return threatensFence(f.Topic, have, to) }
	if have.Mirror != nil || !slices.ContainsFunc(findings, threatens) {
		return findings
	}
	_, record, err := b.readFence(ctx)
	if err == nil && record.Token == "" {
		return findings
	}

	lift := "to do without the fence, first run: fold fence " + b.nameAndFlags() + " --clear"
	for i := range findings {
		f := &findings[i]
		isAge := f.Topic == "max_age"
		switch {
		case !threatens(*f):
		case err != nil:
			f.Text += "; its fencing token, which that change might remove, can't be read: " + err.Error()
			f.Hint, f.mend = cmp.Or(b.advice(err), "run the command again once the servers answer"), nil
		case isAge && sparesExempt(to):
			b.exemptFirst(f, have, to)
		case isAge:
			keeping := *to
			keeping.SubjectDeleteMarkerTTL = cmp.Or(have.SubjectDeleteMarkerTTL, time.Second)
			f.Text += "; that max age would remove its fencing token, and so let every writer in"
			f.Hint, f.mend = "expiry markers keep the token; if the server may delete older values, run: "+
				b.fixCommand(flags(differing(have, &keeping), &keeping), yesFlag), nil
		default:
			f.Text += "; that change would let the server remove its fencing token, and so let every writer in"
			f.Hint, f.mend = "leave the flag out; or, "+lift, nil
		}
	}
	return findings
}

// exemptFirst makes the finding of a max age prepare the bucket and its fence record, before it changes the age.
func (b *Bucket) exemptFirst(f *Finding, have, to *config) {
	changes := map[string]any{}
	if !have.AllowMsgTTL {
		changes["allow_msg_ttl"] = true
	}
	if to.SubjectDeleteMarkerTTL != have.SubjectDeleteMarkerTTL {
		changes["subject_delete_marker_ttl"] = to.SubjectDeleteMarkerTTL
	}
	if len(changes) > 0 { // the max age alone would be refused
		hint, _, _ := strings.Cut(f.Hint, b.fixCommand())
		f.Hint = hint + b.fixCommand(flags(differing(have, to), to), yesFlag)
	}

	setAge := f.mend
	if setAge == nil {
		return
	}
	f.mend = func(ctx context.Context) error {
		if len(changes) > 0 {
			if err := b.update(ctx, changes); err != nil {
				return b.advised(err)
			}
		}
		if err := b.exemptFence(ctx); err != nil {
			return b.advised(fmt.Errorf("exempt the fencing token from the max age: %w", err))
		}
		return setAge(ctx)
	}
}

// exemptFence stores the token again if its record is from before the bucket allowed TTLs. It undoes no rotation.
func (b *Bucket) exemptFence(ctx context.Context) error {
	bound, record, err := b.readFence(ctx)
	if err != nil || record.Token == "" {
		return err
	}
	var reply struct {
		Message struct {
			Headers []byte `json:"hdrs"`
		}
	}
	last := map[string]string{"last_by_subj": "$KV." + b.name + "." + kv.FenceKey(0)}
	if err := b.request(ctx, "STREAM.MSG.GET."+b.stream, last, &reply); err != nil {
		return err
	}
	header, _ := nats.DecodeHeadersMsg(reply.Message.Headers) // it may have none
	if kvstream.Header(header, kvstream.HeaderTTL) == kvstream.TTLNever {
		return nil
	}
	_, err = bound.ReplaceFence(ctx, record.Token, record.Revision)
	return err
}

// readFence returns the bucket's fence record, which is zero if there is none.
func (b *Bucket) readFence(ctx context.Context) (bound *natskv.Bucket, record kv.FenceRecord, err error) {
	if bound, err = natskv.Bind(ctx, b.js, b.name, natskv.BucketConfig{}); err == nil {
		record, err = bound.FenceRecord(ctx)
	}
	if errors.Is(err, kv.ErrKeyNotFound) || errors.Is(err, kv.ErrUnsupported) {
		err = nil
	}
	return bound, record, err
}
