package heal

import (
	"crypto/sha256"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/typedfold/fold/internal/follow/core"
)

// This file is for a bucket whose programs differ in their tables. A node that drops the evicted rows of a table is of
// no use to somebody who keeps them. It can't stay silent, since the asker would wait for it. So it gets each request
// besides the other nodes, and declines late enough for one of those to reply first.

// keepsHeader has the key patterns of the tables whose evicted rows the sender of a request keeps.
const keepsHeader = "Fold-Keeps"

// declineAfter is how long a node waits before it declines.
const declineAfter = 300 * time.Millisecond

func setKeeps(h nats.Header, patterns []string) {
	if len(patterns) > 0 {
		h.Set(keepsHeader, strings.Join(patterns, " "))
	}
}

// keptTables returns the patterns for keepsHeader, or none before the fold has started.
func (s *Source) keptTables() []string {
	if f := s.follower.Load(); f != nil {
		kept, _ := f.TablePatterns()
		return kept
	}
	return nil
}

// dropsFor reports whether the node drops the rows of a table that the sender of m keeps.
func (e *exporter) dropsFor(m *nats.Msg) bool {
	_, dropped := core.Follower(e.fold).TablePatterns()
	asked := strings.Fields(m.Header.Get(keepsHeader))
	return slices.ContainsFunc(dropped, func(pattern string) bool { return slices.Contains(asked, pattern) })
}

// queue returns the name of the queue group of the nodes that drop the same tables.
func (e *exporter) queue(name string) string {
	if _, dropped := core.Follower(e.fold).TablePatterns(); len(dropped) > 0 {
		return fmt.Sprintf("%s-%.6x", name, sha256.Sum256([]byte(strings.Join(dropped, " "))))
	}
	return name
}
