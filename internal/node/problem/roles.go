package problem

import (
	"fmt"
	"strings"

	"github.com/typedfold/fold/internal/fold/owners"
	runtime "github.com/typedfold/fold/runtime"
)

func firstLine(text string) string {
	line, _, _ := strings.Cut(text, "\n")
	return line
}

// Election says in one line what a node does in an election.
func Election(e runtime.ElectionStatus) string {
	leader := "no leader is known"
	if e.HasLeader {
		leader = "another node leads"
	}
	switch e.Role {
	case owners.Leader:
		return "this node leads"
	case owners.Unfit:
		return leader + "; this node can't campaign: " + firstLine(e.Reason)
	}
	return leader + "; this node stands by"
}

// Sessions describes sessions in one line. It returns "" if there is nothing to report.
func Sessions(s runtime.SessionStatus) string {
	if s == (runtime.SessionStatus{}) {
		return ""
	}
	text := fmt.Sprintf("%d held", s.Held)
	if s.InDoubt > 0 {
		text += fmt.Sprintf(", %d possibly lost", s.InDoubt)
	}
	if s.Waiting > 0 {
		text += fmt.Sprintf(", %d waiting for a name", s.Waiting)
	}
	if s.Failing > 0 {
		text += fmt.Sprintf(", %d failing to register", s.Failing)
	}
	return text + fmt.Sprintf("; rows: %d, losses: %d", s.Rows, s.Losses)
}
