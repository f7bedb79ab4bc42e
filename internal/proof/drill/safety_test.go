//go:build unix

package drill

import (
	"regexp"
	"strings"
	"testing"

	"github.com/typedfold/fold/internal/testkit"
)

// TestTakeRowsBack recovers from the staler of two nodes, and then follows the runbook on the other.
func TestTakeRowsBack(t *testing.T) {
	testkit.Long(t)
	t.Parallel()
	testkit.Must(t, install())

	for _, kind := range []incidentKind{recreated, evicted} {
		t.Run(string(kind), func(t *testing.T) {
			t.Parallel()
			takeRowsBack(newIncident(t, kind))
		})
	}
}

func takeRowsBack(in *incident) {
	const heading = "Take rows back from a safety copy"
	staler, further := in.add("staler", in.hub, ""), in.add("further", in.hub, "")
	for _, domain := range []string{"same", "changed", "deleted"} {
		in.write("acme", domain)
	}
	in.start(staler, further)
	in.catchUp()
	in.stop(staler)

	in.write("acme", "changed")
	in.write("acme", "added")
	in.write("acme", "unwanted")
	in.delete("acme", "deleted")
	in.catchUp()
	in.stop(further)

	// No command can see a node that was shut down.
	in.happen()
	in.start(staler)
	in.recoverFrom([]*member{staler})
	in.start(further)
	in.awaitOutcome()
	in.write("acme", "later")
	in.catchUp()

	shell := in.host(in.srv)
	shell.env = append(shell.env, "STORE="+further.dir, "BACKUP="+in.shared)
	status := shell.sh(`fold status "$STORE"`)
	in.contains(status, further.dir+"/safety-copy", "removed 2 rows", "added 1", "have had later changes")
	if in.Failed() {
		return
	}

	in.contains(shell.sh("fold top --bucket edge"), "later changes in a safety copy (see fold status): further\n")

	hint := regexp.MustCompile("`(fold diff .*?)`").FindStringSubmatch(status)[1]
	in.contains(shell.sh("! "+hint), "route.acme.added")

	listed := shell.runbookWith(heading, 0, "", 1)
	in.contains(listed, "route.acme.added", "route.acme.deleted", "route.acme.later")
	if strings.Contains(listed, "route.acme.same") {
		in.Error("the recipe lists a row whose value is the same")
	}

	saved := "SAVED=" + regexp.MustCompile(`A in (\S+) and`).FindStringSubmatch(listed)[1]
	shell.runbookWith(heading, 1, saved+" KEY=route.acme.added", 0)
	shell.runbookWith(heading, 2, "KEY=route.acme.deleted", 0)

	// After a confirmation the node still has its newer value, so only the comparison of the nodes lists that key.
	if in.kind == evicted {
		in.catchUp()
		in.contains(shell.runbookWith(heading, 3, "", 1), "route.acme.changed: revision 2 instead of 4, on staler\n",
			"the newest value is only on further\n", "fold restore-bucket DIR KEY --match tokens --overwrite")
		shell.runbookWith("Compare the nodes", 1, "KEY=route.acme.changed", 0)
	} else {
		in.contains(listed, "route.acme.changed")
		shell.runbookWith(heading, 1, saved+" KEY=route.acme.changed", 0)
	}
	in.catchUp()
	in.contains(shell.runbookWith(heading, 3, "", 0), "2 nodes agree")

	if origin := in.served(further)["route.acme.unwanted"]; origin != "" {
		in.Errorf("got the origin %q for the row that the operator has not chosen, want no row", origin)
	}
	delete(in.history, "route.acme.unwanted")
	for _, m := range in.members {
		in.wantAllChanges(m)
	}

	in.stop(further)
	in.contains(shell.sh(`! fold status "$STORE"`), further.dir+"/safety-copy", "have had later changes")
}
