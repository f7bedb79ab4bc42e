package logstore

import (
	"context"
	"time"

	"github.com/typedfold/fold/internal/store/capability"
	"github.com/typedfold/fold/internal/store/erase"
)

// capabilities is embedded in Store under a name that is not exported.
type capabilities = capability.Holder

// purgeMark is a key that never has a value. A group deletes it if an erasure is due, and a rewrite drops that record together with
// the purged values. To earlier releases it is an ordinary delete.
const purgeMark = "\x00purged"

// openErasures sets up the erasure of purged values, including those that an earlier run has left.
func (s *Store) openErasures() {
	s.erasures = erase.NewQueue(erase.Backend{Pass: s.erase})
	capability.Of(s).Erasures = s.erasures
	if s.table.marked && !s.o.ReadOnly {
		s.erasures.AddAll()
	}
}

// erase implements erase.Backend.Pass. A rewritten log has only current values.
func (s *Store) erase(ctx context.Context, c erase.Class) (time.Duration, error) {
	s.write.Lock()
	s.erasures.Take(c)
	s.write.Unlock()
	began := time.Now()
	err := s.Settle(ctx)
	if err == nil {
		s.erasures.Done(c)
	}
	return time.Since(began), err
}
