package sessions

import (
	"context"
	"encoding/base32"
	"slices"
	"strings"
	"sync"

	"github.com/typedfold/fold/internal/kv/elect"
	"github.com/typedfold/fold/runtime/kv"
)

const (
	scopeKey = "scope"
	// maxScopeNote limits what a leader adds to each heartbeat. It writes no larger note.
	maxScopeNote = 4096
)

// Scopes lets the candidates of a named election find out that its leader works on none of their rows. A leader that
// reconciles a part of a table writes a note of that part after each heartbeat. It is safe for concurrent use.
type Scopes struct {
	// Check returns an error if a candidate must not stand by while the leader reconciles these prefixes.
	Check func(leader []string) error

	mu         sync.Mutex
	reconciled []string
}

// Reconciles records that this candidate's work reconciles only these prefixes of a table.
func (s *Scopes) Reconciles(prefixes []string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.reconciled = slices.Compact(slices.Sorted(slices.Values(slices.Concat(s.reconciled, prefixes))))
}

// noteEncoding gives a note the form of a token. A heartbeat bucket with other values may be taken for a user's.
var noteEncoding = base32.StdEncoding.WithPadding(base32.NoPadding)

// note returns the note of the leader with the token, or "" if it has none.
func (s *Scopes) note(token string) string {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.reconciled) == 0 {
		return ""
	}
	return noteEncoding.EncodeToString([]byte(token + " " + strings.Join(s.reconciled, " ")))
}

// prefixesIn returns the prefixes in a note, or nil if it is not from the leader with the token.
func prefixesIn(note, token string) []string {
	text, err := noteEncoding.DecodeString(note)
	prefixes, isCurrent := strings.CutPrefix(string(text), token+" ")
	if err != nil || !isCurrent {
		return nil
	}
	return strings.Fields(prefixes)
}

// AreDisjoint reports whether both lists have prefixes, and no key is under both.
func AreDisjoint(a, b []string) bool {
	return len(a) > 0 && len(b) > 0 && !slices.ContainsFunc(a, func(p string) bool {
		return slices.ContainsFunc(b, func(q string) bool { return strings.HasPrefix(p, q) || strings.HasPrefix(q, p) })
	})
}

// scopedElection is a named election on a node that has only a part of a table. The election does not depend on the
// notes, so a failure to write or read one is ignored.
type scopedElection struct {
	*namedElection
	scopes  *Scopes
	noteKey string
	last    elect.Seen
}

func (e *scopedElection) Read(ctx context.Context) (elect.Seen, error) {
	seen, err := e.namedElection.Read(ctx)
	if err != nil {
		return seen, err
	}
	// A dead leader's note proves nothing: the program may have been restarted with another scope.
	isAlive := seen.Token == e.last.Token && seen.Beat != e.last.Beat && !seen.Resigned
	e.last = seen
	if !isAlive {
		return seen, nil
	}
	var note kv.Entry
	_ = e.beats.do(ctx, func(b kv.Bucket) (err error) {
		note, err = read(ctx, b, e.noteKey)
		return err
	})
	return seen, e.scopes.Check(prefixesIn(string(note.Value), seen.Token))
}

func (e *scopedElection) Beat(ctx context.Context, token string, resign bool) error {
	if err := e.namedElection.Beat(ctx, token, resign); err != nil || resign {
		return err
	}
	if note := e.scopes.note(token); note != "" && len(note) <= maxScopeNote {
		_ = e.beats.do(ctx, func(b kv.Bucket) error {
			_, err := b.Put(ctx, e.noteKey, []byte(note), e.putOptions(b))
			return err
		})
	}
	return nil
}
