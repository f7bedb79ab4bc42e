package main

import (
	"context"
	"fmt"
	"strconv"

	"github.com/typedfold/fold/internal/cli"
	"github.com/typedfold/fold/internal/eviction"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/natskv"
	"github.com/typedfold/fold/runtime/schema"

	foldv1 "github.com/typedfold/fold/gen/go/fold/v1"
)

// The commands read only the bucket. This file decides when nodes may serve a row that it has evicted.

// keepsEvicted reports whether nodes go on serving a row of t after its value has left the bucket.
func keepsEvicted(t *schema.Table) bool { return t.OnAgeOut != foldv1.OnAgeOut_ON_AGE_OUT_DROP }

// hasKeptRows is keepsEvicted, except that it is false for a table of sessions, whose rows end with their owners.
func hasKeptRows(t *schema.Table) bool { return keepsEvicted(t) && t.Owner == nil }

// mayBeKept reports whether nodes may have a row of t that is not in the bucket. last is the operation of the key's
// last message, or 0 if it has none. evicted is the result of mayHaveEvicted.
func mayBeKept(t *schema.Table, last kv.Op, evicted bool) bool {
	return hasKeptRows(t) && (last == kv.OpAgedOut || (last == 0 && evicted))
}

// evictionLimits are the settings under which a bucket removes its oldest values.
type evictionLimits struct {
	hasMaxAge       bool
	bytes, messages uint64 // 0 for no limit
}

// limitsOf returns the limits of a bucket from serverFlags.bind, without a request. Since bind asks for no limits,
// each one is among the bucket's differences.
func limitsOf(b *natskv.Bucket) evictionLimits {
	have := map[string]string{}
	for _, d := range b.Differences() {
		have[d.Setting] = d.Have
	}

	limits := evictionLimits{hasMaxAge: have["MaxAge"] != ""}
	if discardsOld := have["Discard"] != ""; discardsOld {
		limits.bytes, _ = strconv.ParseUint(have["MaxBytes"], 10, 64) // 0 if absent
		limits.messages, _ = strconv.ParseUint(have["MaxMessages"], 10, 64)
	}
	return limits
}

// shrinkFactor is how far a bucket is assumed to shrink at most, through deletes, after it has been full.
const shrinkFactor = 10

// reached reports whether the log may have reached a limit. NATS does not record why a message is gone, so only the
// log's age and size tell evictions from overwrites.
func (l evictionLimits) reached(log kv.LogInfo) bool {
	switch {
	case log.Retention.Complete:
		return false
	case log.Messages == 0: // an overwrite leaves a message
		return true
	}

	isAgeKnown := !log.Mirror && !log.ServerTime.IsZero() // a mirror's messages may be older than the mirror
	isYoung := isAgeKnown && log.ServerTime.Sub(log.Created) < log.Retention.MaxAge
	byAge := l.hasMaxAge && !isYoung
	byBytes := l.bytes > 0 && log.Bytes >= l.bytes/shrinkFactor
	byMessages := l.messages > 0 && log.Last > l.messages && log.Messages >= l.messages/shrinkFactor
	bySize := log.First > 1 && (byBytes || byMessages) // a full bucket removes its first message first
	return byAge || bySize
}

// mayHaveEvicted reports whether b may have evicted a row by its max age or its size. It makes a request only if b
// has such a limit. Call it after reading the rows, so that it covers a row that was evicted meanwhile.
func mayHaveEvicted(ctx context.Context, b *natskv.Bucket) (bool, error) {
	limits := limitsOf(b)
	if limits == (evictionLimits{}) {
		return false, nil
	}

	log, err := b.Info(ctx)
	if err != nil {
		return false, err
	}
	return limits.reached(log), nil
}

// mayHaveExpired reports whether a value may have left the log at the end of its own TTL, or under a limit that
// has since been raised. An overwrite can look the same, so only the commands that would otherwise lose a row, or fail
// to remove one, warn of it.
func mayHaveExpired(log kv.LogInfo) bool {
	return eviction.Of(log.Retention).HasEvicted()
}

// showKept returns the advice that shows the nodes' rows. selection is a table and some of its key fields.
func (p *program) showKept(selection ...string) string {
	command := p.backquoted(append([]string{"rows", "DIR"}, selection...)...)
	return "to see what a node has, run " + command + " with its store"
}

// keptRowHint returns a hint if nodes may have a row at key although the bucket has none, and otherwise "".
// last is as for mayBeKept.
func (r *rowCommand) keptRowHint(ctx context.Context, b *natskv.Bucket, key string, last kv.Op) (string, error) {
	if !mayBeKept(r.table.Schema, last, true) || !r.table.Schema.Accepts(key) {
		return "", nil
	}
	if last != kv.OpAgedOut {
		if evicted, err := mayHaveEvicted(ctx, b); !evicted {
			return "", err
		}
	}
	return "nodes may have the row if the bucket has evicted it; " + r.showKept(rowArgs(r.table, key)...), nil
}

// printWarning prints a warning, unless text is empty.
func (p *program) printWarning(text string) {
	if text != "" {
		fmt.Fprintln(p.Stderr, "fold: warning:", cli.EscapeLines(text))
	}
}
