package problem

import (
	"fmt"
	"strings"
	"time"

	"github.com/typedfold/fold/internal/fold/roles"
	fold "github.com/typedfold/fold/runtime"
)

const (
	// maxVacancy is longer than a handover, in which the winner may have to catch up.
	maxVacancy = time.Minute
	// manyFailures of a leader's work are a problem for maxVacancy after the last one.
	manyFailures = 3
)

// ofRoles adds the problems of elections and sessions. Without a watch they are the effects of another problem.
func (p *problems) ofRoles(f *fold.Status, now time.Time) {
	if !f.WatchUp {
		return
	}
	for _, e := range f.Elections {
		name := roles.Label(e.Name)
		switch {
		case e.WorkFailures >= manyFailures && now.Sub(e.WorkFailedAt) < maxVacancy:
			p.add("FoldNoLeader", "the node resigns after each failure, and campaigns again",
				"the leader's work in election %s has failed %d times on this node: %s", name, e.WorkFailures, e.WorkError)
		case !e.HasLeader && now.Sub(e.VacantSince) > maxVacancy:
			p.add("FoldNoLeader", vacancyHint(e, f.Bucket),
				"this node has seen no leader of election %s for %s", name, now.Sub(e.VacantSince).Round(time.Second))
		}
	}
	if s := f.Sessions; s.Failing > 0 {
		p.add("FoldRegistrationFailing", "the session's rows may be missing; it keeps trying", "a session can't register its rows: %s", s.Error)
	}
}

func vacancyHint(e fold.ElectionStatus, bucket string) string {
	switch {
	case e.Reason != "":
		return "it can't campaign: " + firstLine(e.Reason)
	case e.WorkError != "" && e.VacantSince.Sub(e.WorkFailedAt) < maxVacancy:
		return "this node does not campaign for one TTL, because its work has failed: " + firstLine(e.WorkError)
	case e.Name == "":
		return "if the token `hold` suspends the election, `fold fence " + bucket + " --clear` resumes it"
	}
	return "run `fold bucket check " + bucket + "`"
}

func firstLine(text string) string {
	line, _, _ := strings.Cut(text, "\n")
	return line
}

// Election says in one line what a node does in an election.
func Election(e fold.ElectionStatus) string {
	leader := "no leader is known"
	if e.HasLeader {
		leader = "another node leads"
	}
	switch e.Role {
	case roles.Leader:
		return "this node leads"
	case roles.Unfit:
		return leader + "; this node can't campaign: " + firstLine(e.Reason)
	}
	return leader + "; this node stands by"
}

// Sessions describes sessions in one line. It returns "" if there is nothing to report.
func Sessions(s fold.SessionStatus) string {
	if s == (fold.SessionStatus{}) {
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
