package transport

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/typedfold/fold/runtime/artifact/objects"
	"github.com/typedfold/fold/runtime/protocol"
)

// defaultKeep is the default number of generations to keep.
const defaultKeep = 3

// PruneOptions configure Prune.
type PruneOptions struct {
	// Keep is the number of newest generations to keep, including the current one. 0 means 3.
	Keep int
	// TTL is the export lease's TTL. Objects younger than four TTLs are kept.
	TTL time.Duration
	// Live reads the log.
	Live Live
	// Now overrides the current time if it is not zero.
	Now time.Time
}

// Validate returns an error if an option is missing or invalid.
func (o PruneOptions) Validate() error {
	switch {
	case o.Live == nil:
		return errors.New("prune: Live is required")
	case o.Keep < 0 || o.TTL < 0:
		return fmt.Errorf("prune: keep %d and ttl %v must not be negative", o.Keep, o.TTL)
	}
	return nil
}

// Pruned is the result of Prune.
type Pruned struct {
	// Names lists the removed generations. Bytes is the total size of their payloads.
	Names []string
	Bytes int64
	// Unread is the error, if any, from reading the log. Only long-outdated objects are then
	// removed.
	Unread error
}

// Prune removes abandoned uploads, and generations that can no longer be published and are not
// among the newest. It keeps those at the pointer's revision, and stops early if the pointer moves.
// On error it also returns what it has removed. Downloads of a removed generation fail with
// ErrGone.
func (t *Transport) Prune(ctx context.Context, o PruneOptions) (Pruned, error) {
	if err := o.Validate(); err != nil {
		return Pruned{}, err
	}
	done, err := t.prune(ctx, o)
	if err != nil {
		err = fmt.Errorf("prune %q: %w", t.base, err)
	}
	return done, err
}

func (t *Transport) prune(ctx context.Context, o PruneOptions) (done Pruned, err error) {
	c := candidates{grace: graceOf(o.TTL), now: o.Now}
	if c.now.IsZero() {
		c.now = time.Now()
	}
	// The order of reads matters: the listing, the pointer, then the log.
	if c.payloads, err = t.list(ctx, t.payloadFolder(), payloadSuffix); err != nil {
		return done, err
	}
	all, pointer, err := t.generations(ctx)
	if err != nil {
		return done, err
	}
	var fatal error
	if c.live, done.Unread, fatal = o.Live.end(ctx); fatal != nil {
		return done, fatal
	}
	if o.Keep == 0 {
		o.Keep = defaultKeep
	}
	for _, name := range c.prunable(all, o.Keep) {
		now, _, _, err := t.readPointer(ctx)
		if err != nil {
			return done, err
		}
		if !bytes.Equal(now, pointer) {
			break // the decision is stale; leave the rest to the next prune
		}
		// Delete the manifest first, so that a crash never leaves one without its payload.
		if err := t.store.Delete(ctx, t.manifestKey(name)); err != nil {
			return done, err
		}
		if err := t.store.Delete(ctx, t.payloadKey(name)); err != nil {
			return done, err
		}
		done.Names, done.Bytes = append(done.Names, name), done.Bytes+c.payloads[name].Size
	}
	for _, prefix := range []string{t.payloadFolder(), t.manifestFolder(), t.pointerKey()} {
		if err := t.store.CleanUploads(ctx, prefix, c.grace.long); err != nil {
			return done, err
		}
	}
	return done, nil
}

type graces struct{ short, long time.Duration }

func graceOf(ttl time.Duration) graces {
	short, long := protocol.PruneGrace(ttl.Nanoseconds())
	return graces{time.Duration(short), time.Duration(long)}
}

// candidates holds the inputs of a prune decision.
type candidates struct {
	payloads map[string]objects.Object
	live     protocol.Position
	grace    graces
	now      time.Time
}

// prunable returns the sorted names of the generations to remove.
func (c *candidates) prunable(all []Generation, keep int) (names []string) {
	slices.SortFunc(all, newest(c.live))
	var pointer protocol.PointerState
	facts := map[string]protocol.Payload{}
	stored := map[string]time.Time{}
	for name, o := range c.payloads {
		facts[name], stored[name] = named(name), o.ModTime
	}
	for _, g := range all {
		if g.Current {
			pointer = protocol.PointerState{Present: true, Readable: g.Err == nil, At: positionOf(&g.Manifest)}
		}
		if g.Name == "" {
			continue
		}
		p := named(g.Name)
		p.Target = g.Current
		if g.Err == nil {
			p.At = positionOf(&g.Manifest)
		}
		if _, whole := c.payloads[g.Name]; whole && g.Err == nil && keep > 0 {
			p.Kept = true
			keep--
		}
		facts[g.Name] = p
		if g.Stored.After(stored[g.Name]) {
			stored[g.Name] = g.Stored
		}
	}
	for name, p := range facts {
		age := c.now.Sub(stored[name])
		p.AgedOut, p.LongAgedOut = age >= c.grace.short, age >= c.grace.long
		if protocol.PayloadPrunable(p, pointer, c.live) {
			names = append(names, name)
		}
	}
	slices.SortFunc(names, strings.Compare)
	return names
}

// named returns the facts that can be parsed from an artifact's name.
func named(name string) protocol.Payload {
	rank, ok := rankOf(name)
	return protocol.Payload{Ranked: ok, At: protocol.Position{Revision: rank}}
}
