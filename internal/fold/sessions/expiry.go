package sessions

import "time"

// expiries has the times from which the rows that a session has created may expire. Another session can then create them.
type expiries struct {
	byKey map[string]time.Time
	// next is not after any of the times. The timer fires then.
	next  time.Time
	timer *time.Timer
}

// passed uses both clocks, like receipt.age.
func passed(t time.Time) bool { return receipt{sent: t}.age() >= 0 }

// takeDue removes the keys whose time has passed. It returns one of them, or "".
func (e *expiries) takeDue() (due string) {
	if e.next.IsZero() || !passed(e.next) {
		return ""
	}
	e.next = time.Time{}
	for key, at := range e.byKey {
		if passed(at) {
			due = key
			delete(e.byKey, key)
		} else {
			e.schedule(at)
		}
	}
	return due
}

func (e *expiries) schedule(at time.Time) {
	if e.next.IsZero() || at.Before(e.next) {
		e.next = at
		e.timer.Reset(time.Until(at))
	}
}

func (e *expiries) clear() {
	if e.timer != nil {
		e.timer.Stop()
	}
	*e = expiries{}
}

// setExpiry makes the period restart at that time, instead of at the key's previous one. The zero time means never.
func (h *hold) setExpiry(key string, at time.Time) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.checkClock()
	delete(h.expiries.byKey, key)
	h.addExpiry(key, at)
}

// advanceExpiry is setExpiry unless the key has an earlier time.
func (h *hold) advanceExpiry(key string, at time.Time) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if old, ok := h.expiries.byKey[key]; !ok || at.Before(old) {
		h.addExpiry(key, at)
	}
}

// addExpiry ignores the zero time. The caller must hold mu.
func (h *hold) addExpiry(key string, at time.Time) {
	if at.IsZero() || h.closed {
		return
	}
	e := &h.expiries
	if e.timer == nil {
		e.byKey, e.timer = map[string]time.Time{}, time.AfterFunc(time.Until(at), func() { h.context() })
	}
	e.byKey[key] = at
	e.schedule(at)
}

// expiry returns the earliest time at which the operation's TTL can remove its row, or zero if it has none.
func (o *Op) expiry(sent time.Time) time.Time {
	if o.Put.TTL <= 0 {
		return time.Time{}
	}
	return sent.Add(HeldFor(0, o.Put.TTL))
}

// beforeSend counts a TTL that op gives to a created row, since the row may expire before the reply arrives.
func (s *Session) beforeSend(op *Op, sent time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.rows[op.Key].created {
		s.hold.advanceExpiry(op.Key, op.expiry(sent))
	}
}
