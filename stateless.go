package fold

import (
	"cmp"
	"errors"
	"fmt"

	"github.com/typedfold/fold/runtime/store/pebblestore"
)

// This file has the options for a process without a volume.

// InMemory keeps the store in memory. The node touches no file, and loads the whole bucket at each start. The directory
// that is given to Open is ignored, and may be "".
//
// The journal is limited to 1 MiB, unless [Journal] is given. If the bucket is re-created or restored, the node keeps
// its rows until the bucket has a row of the node's tables and scope that neither expires nor belongs to a session. It
// then follows that bucket. There is no socket, so give the fold command the URL of [Node.Handler].
//
// Open refuses it together with [Overlap], [Artifacts] or another source of artifacts.
func InMemory() Option { return func(c *Config) { c.Store.InMemory = true } }

// AllowEmptyStart lets a new node start while NATS is down, for a program that has its defaults in code. If NATS has
// not answered after 3 s, or when the deadline of ctx passes, Open returns with empty tables, and /readyz passes. The
// node loads the bucket once NATS is back. Until then, Status.EmptySince is set and the alert FoldImpaired fires.
//
// Open keeps waiting while rows arrive. If NATS goes away meanwhile, it returns with those that have arrived.
//
// Only reads see the empty tables, and a part of the rows once the load has begun. Render, Reconcile and elections wait
// for its end, Export fails, and a wait for the fleet counts the node as behind.
//
// Open still fails if NATS refuses the login or lacks the bucket, or if the account has no JetStream or no consumer
// left. It refuses the option together with [StrictReadiness].
func AllowEmptyStart() Option { return func(c *Config) { c.emptyStart = true } }

// The defaults of a node in memory. The budget keeps its commits and other buffers small.
const (
	inMemoryJournalBytes = 1 << 20
	inMemoryBudget       = 32 << 20
)

// configureStateless checks the options of this file against the others, and sets their defaults.
func (c *Config) configureStateless() error {
	if c.emptyStart && c.member.Strict {
		return errors.New("option AllowEmptyStart makes a node ready without its rows, " +
			"which StrictReadiness forbids; leave one of them out")
	}
	if !c.Store.InMemory {
		return nil
	}
	const needsDirectory = "option %s needs a directory; leave it out, or leave out InMemory"
	switch {
	case c.overlap:
		return fmt.Errorf(needsDirectory, "Overlap")
	case c.artifacts:
		return fmt.Errorf(needsDirectory, "Artifacts")
	case c.Repair.Source != nil:
		return fmt.Errorf(needsDirectory, "Repair.Source")
	}
	if c.Store.Cache == nil && c.Store.CacheBytes == 0 {
		c.Store.Memory = cmp.Or(c.Store.Memory, &pebblestore.Memory{Bytes: inMemoryBudget})
	}
	if !c.journalGiven && c.Journal.MaxBytes == journalBytes {
		c.Journal.MaxBytes = inMemoryJournalBytes
	}
	return nil
}
