package fleet

import (
	"cmp"
	"slices"

	"github.com/typedfold/fold/internal/fold/sessions"
	"github.com/typedfold/fold/runtime"
)

// maxElections bounds Node.Elections.
const maxElections = 100

// addRoles sets n.Elections and n.Sessions. The texts of errors stay on the node.
func (n *Node) addRoles(s *runtime.Status) {
	n.Sessions = s.Sessions
	n.Sessions.Error = ""
	for _, e := range s.Elections {
		e.Reason, e.WorkError = "", ""
		n.Elections = append(n.Elections, e)
	}
	rank := func(e runtime.ElectionStatus) int {
		switch {
		case e.Role == sessions.Leader:
			return 0
		case !e.HasLeader:
			return 1
		}
		return 2
	}
	slices.SortStableFunc(n.Elections, func(a, b runtime.ElectionStatus) int { return cmp.Compare(rank(a), rank(b)) })
	n.Elections = n.Elections[:min(len(n.Elections), maxElections)]
}
