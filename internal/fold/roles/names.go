package roles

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

// Label returns the name under which an election is shown.
func Label(name string) string {
	return cmp.Or(strings.ToValidUTF8(name, "\uFFFD"), "(fence)")
}
