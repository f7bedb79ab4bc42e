package owners

import (
	"cmp"
	"strings"
)

// These are the roles of a node in an election.
const (
	Leader  = "leader"
	Standby = "standby"
	Unfit   = "unfit"
)

// Role returns the node's role.
func (e Election) Role() string {
	switch {
	case e.Leads:
		return Leader
	case e.Unfit != nil:
		return Unfit
	}
	return Standby
}

// ElectionLabel returns the name under which an election is shown.
func ElectionLabel(name string) string {
	return cmp.Or(strings.ToValidUTF8(name, "\uFFFD"), "(fence)")
}
