package logstore

import (
	"context"
	"time"

	"github.com/typedfold/fold/internal/store/erase"
)

// eraseSource is embedded in Store under a name that is not exported.
type eraseSource = erase.Source

// openErasures sets up the erasure of purged values. The log does not record which changes were purges, so any that an earlier
// run has appended may be one.
func (s *Store) openErasures() {
	s.erasures = erase.NewQueue(erase.Backend{Pass: s.erase})
	s.eraseSource = erase.NewSource(s.erasures)
	if s.size > s.base && s.format == versionV3 && !s.o.ReadOnly {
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
