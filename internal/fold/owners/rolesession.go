package owners

import "slices"

// SessionRole is the handle of one session. The methods of a nil SessionRole do nothing.
type SessionRole struct {
	board   *Roles
	state   func() (held bool, rows int)
	err     error
	waiting bool
}

// Session adds a session. Sessions calls state without a lock of this package; it must not wait for the network.
func (b *Roles) Session(state func() (held bool, rows int)) *SessionRole {
	if b == nil {
		return nil
	}
	s := &SessionRole{board: b, state: state}
	s.update(func() { b.sessions = append(b.sessions, s) })
	return s
}

func (s *SessionRole) update(f func()) {
	if s == nil {
		return
	}
	s.board.mu.Lock()
	defer s.board.mu.Unlock()
	f()
}

// Lost records that the session has found its ID ended.
func (s *SessionRole) Lost() { s.update(func() { s.board.losses++ }) }

// Registered records the result of the latest call of the function that writes the session's rows.
func (s *SessionRole) Registered(err error) { s.update(func() { s.err, s.waiting = err, false }) }

// Waiting records that the latest call needs a row that another session owns. That is the normal state of a standby.
func (s *SessionRole) Waiting() { s.update(func() { s.err, s.waiting = nil, true }) }

// Close removes the session. It may be repeated.
func (s *SessionRole) Close() {
	s.update(func() {
		s.board.sessions = slices.DeleteFunc(s.board.sessions, func(other *SessionRole) bool { return other == s })
	})
}

// Sessions is the sum of a node's sessions.
type Sessions struct {
	Open, Held, Waiting, Rows int
	Losses                    uint64
	// Failing counts the sessions whose registration fails, and Err is the error of one.
	Failing int
	Err     error
}

// Sessions returns the sum of the sessions.
func (b *Roles) Sessions() Sessions {
	b.mu.Lock()
	open := slices.Clone(b.sessions)
	sum := Sessions{Open: len(open), Losses: b.losses}
	for _, s := range open {
		if s.waiting {
			sum.Waiting++
		}
		if s.err != nil {
			sum.Failing++
			sum.Err = s.err
		}
	}
	b.mu.Unlock()
	for _, s := range open {
		held, rows := s.state()
		sum.Rows += rows
		if held {
			sum.Held++
		}
	}
	return sum
}
