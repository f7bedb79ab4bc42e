package judge

import "slices"

// hasRows reports whether the rows are as a transaction has read them.
func (m moment) hasRows(read map[string]string) bool {
	for key, id := range read {
		if m.ids[key] != id {
			return false
		}
	}
	return true
}

// checkTransactions finds lost updates, write skew and torn reads. A stored transaction must have read the rows as they
// were just before it. One that has succeeded without a write must have read those of some moment during its call.
func (j *judge) checkTransactions(moments []moment) {
	for _, c := range j.Calls {
		isStored := len(j.stored[c]) > 0
		hasOnlyRead := c.Outcome == OK && len(c.Wants) == 0
		if c.Verb != Transact || !(isStored || hasOnlyRead) {
			continue
		}
		explains := func(m moment) bool {
			isItsPlace := m.next == c || (!isStored && m.mayLieWithin(c))
			return isItsPlace && m.hasRows(c.Read)
		}
		if !slices.ContainsFunc(moments, explains) {
			j.report(NotSerializable, "%v; it has read %v", c, c.Read)
		}
	}
}
