package frame

import (
	"slices"

	"github.com/typedfold/fold/internal/nova"
)

// scanned is the number of records that a Scanner returns at once, few enough to stay in the CPU cache.
const scanned = 32

// Scanner decodes the records of successive frames into a reused buffer. The zero value is ready to use. It is not safe for
// concurrent use.
type Scanner struct {
	r     reader
	state State // before the next record
	left  int   // records of the batch
	buf   []nova.Record
}

// Begin starts on a frame and returns its initial state. The bodies and header values of its records alias b.
func (s *Scanner) Begin(b []byte) (State, error) {
	s.r, s.left = reader{b: b}, 0
	_, s.state = s.r.head()
	return s.state, s.r.err
}

// Next returns up to 32 records, which are valid until the next call, or none at the end of the frame. Earlier calls may
// have returned records of a frame that then fails with ErrCorrupt.
func (s *Scanner) Next() ([]nova.Record, error) {
	s.buf = s.buf[:0]
	for len(s.buf) < scanned && s.r.err == nil {
		if s.left == 0 {
			if len(s.r.b) == 0 {
				break
			}
			_, s.left = s.r.batchHead(s.state.Token, s.state.Next)
			continue
		}
		from, n := len(s.buf), min(scanned-len(s.buf), s.left)
		s.buf = slices.Grow(s.buf, n)[:from+n]
		for i := from; i < from+n; i++ {
			s.state.Timestamp = s.r.record(&s.buf[i], s.state.Timestamp)
		}
		s.state.Next += uint64(n)
		s.left -= n
	}
	if s.r.err != nil {
		return nil, s.r.err
	}
	return s.buf, nil
}
