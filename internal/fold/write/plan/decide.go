package plan

// Kind is what a plan does to a key.
type Kind uint8

// The kinds. Renew writes an equal row again, because it expires.
const (
	None Kind = iota
	Add
	Update
	Renew
	Delete
)

func (k Kind) String() string { return [...]string{"none", "add", "update", "renew", "delete"}[k] }

// Compared is what is known of one key when a plan is made.
type Compared struct {
	// Wanted is true if the key should have a row. Removable is true if it is under a pruned prefix, or is to be deleted.
	Wanted, Removable bool
	// Exists is true if the bucket has a row. Equal is true if that is the wanted one, and Expires if it needs renewing.
	Exists, Equal, Expires bool
}

// Decide returns what to do to a key.
func Decide(c Compared) Kind {
	switch {
	case c.Wanted && !c.Exists:
		return Add
	case c.Wanted && !c.Equal:
		return Update
	case c.Wanted && c.Expires:
		return Renew
	case !c.Wanted && c.Exists && c.Removable:
		return Delete
	}
	return None
}

// State is how far a change has been written.
type State uint8

const (
	// Pending means that the change is not stored.
	Pending State = iota
	// Done means that the bucket has stored the change, or an equal one.
	Done
	// Conflict means that another writer has changed the key since the plan, and that the change is not stored.
	Conflict
	// Unknown means that the change was sent, and may be stored.
	Unknown
)

// Reread is a read of a key whose write was not acknowledged.
type Reread struct {
	// Expected is the write's condition, and Found the revision of the key's last message. 0 is no message.
	Expected, Found uint64
	// Existed is true if the plan found a row. AsWanted is true if the key is now as the write would leave it.
	Existed, AsWanted bool
	// OnlyStatus is true if the row differs from the compared one at most in its status.
	OnlyStatus bool
	// Unanswered is true if the outcome of an attempt is unknown. Another writer may have overwritten that one.
	Unanswered bool
}

// Recheck returns the state of such a write. A Pending one may be sent again, on condition of Found and with the status found.
func Recheck(r Reread) State {
	switch {
	case r.Found == r.Expected, r.Found == 0 && !r.Existed: // a marker may have been removed
		return Pending
	case r.OnlyStatus:
		return Pending
	case r.AsWanted:
		return Done
	case r.Unanswered:
		return Unknown
	}
	return Conflict
}

// MaySend reports whether a change may be sent outside an atomic plan. A delete waits for all puts, so that a row which moves to
// another key is never missing.
func MaySend(k Kind, putsLeft bool) bool { return k != Delete || !putsLeft }

// A change is large if it replaces or deletes more than largePercent of at least largeFrom rows.
const largePercent, largeFrom = 30, 10

func isLarge(changed, rows int) bool { return rows >= largeFrom && changed*100 > rows*largePercent }
