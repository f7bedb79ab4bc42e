//go:build unix

package drill

import (
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/typedfold/fold/internal/node/permit"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/runtime/kv"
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
	shell.runbookWith(heading, 3, "KEY=route.acme.deleted", 0)

	// After a confirmation the node still has its newer value, so only the comparison of the nodes lists that key.
	if in.kind == evicted {
		in.catchUp()
		in.contains(shell.runbookWith(heading, 4, "", 1), "route.acme.changed: revision 2 instead of 4, on staler\n",
			"the newest value is only on further\n", "fold restore-bucket DIR KEY --match tokens --overwrite")
		shell.runbookWith("Compare the nodes", 1, "KEY=route.acme.changed", 0)
	} else {
		in.contains(listed, "route.acme.changed")
		shell.runbookWith(heading, 1, saved+" KEY=route.acme.changed", 0)
	}
	in.catchUp()
	in.contains(shell.runbookWith(heading, 4, "", 0), "2 nodes agree")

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

// TestTakeAllChangesBack permits a restored bucket without writing a store back, and then undoes that with one command.
func TestTakeAllChangesBack(t *testing.T) {
	testkit.Long(t)
	t.Parallel()
	const heading = "Take rows back from a safety copy"
	testkit.Must(t, install())

	in := newIncident(t, restored)
	only := in.add("only", in.hub, "")
	for _, domain := range []string{"same", "changed", "deleted", "later"} {
		in.write("acme", domain)
	}
	in.backUp()
	in.start(only)
	for _, domain := range []string{"changed", "added", "later"} {
		in.write("acme", domain)
	}
	in.delete("acme", "deleted")
	in.catchUp()

	in.happen()
	in.awaitStopped(in.hub)
	in.run(only, "lost-bucket.md", "adopt-log --fleet")
	in.await("the node has counted its loss", time.Minute, func() bool { return isWell(only.db.Status()) })
	in.write("acme", "later")

	shell := in.host(in.srv)
	shell.env = append(shell.env, "STORE="+only.dir, "BACKUP="+in.shared)
	saved := regexp.MustCompile(`A in (\S+) and`).FindStringSubmatch(shell.runbookWith(heading, 0, "", 1))[1]
	in.contains(shell.runbookWith(heading, 2, "SAVED="+saved, 0), "Wrote 3 changes")
	in.catchUp()
	in.wantAllChanges(only)
}

// TestACorrectRecoveryRaisesNoWarning writes back the stores of two scopes while writers replace and delete the newest
// rows. The permit comes from either store.
func TestACorrectRecoveryRaisesNoWarning(t *testing.T) {
	testkit.Long(t)
	t.Parallel()
	for kind, permitter := range map[incidentKind]int{recreated: 0, restored: 1} {
		t.Run(string(kind), func(t *testing.T) {
			t.Parallel()
			in := newIncident(t, kind)
			wide, narrow := in.add("wide", in.hub, ""), in.add("narrow", in.hub, "route.acme.")
			older, equal := in.add("older", in.hub, ""), in.add("equal", in.hub, "route.acme.")
			for _, domain := range []string{"same", "busy"} {
				in.write("acme", domain)
				in.write("globex", domain)
			}
			in.backUp()
			in.start(in.members...)
			in.catchUp()
			in.stop(older)

			in.write("globex", "newest")
			in.catchUp()
			in.stop(wide)

			in.write("acme", "busy")
			in.write("acme", "newest")
			in.catchUp()
			in.stop(equal)

			in.happen()
			in.write("acme", "busy")
			in.delete("acme", "newest")
			in.delete("globex", "newest")
			in.start(wide)
			in.awaitStopped(in.hub)

			written := []*member{wide, narrow}
			in.run(narrow, "lost-bucket.md", "restore-bucket")
			in.run(wide, "lost-bucket.md", "restore-bucket")
			in.run(written[permitter], "lost-bucket.md", "adopt-log --fleet")
			in.write("globex", "busy")
			in.start(older, equal)

			for _, m := range in.members {
				in.await(m.name+" follows the bucket", time.Minute, func() bool { return isWell(m.db.Status()) })
				if c := m.db.Status().SafetyCopy; c == nil || c.Further {
					t.Errorf("%s has the safety copy %+v, want one without a warning", m.name, c)
				}
			}
		})
	}
}

// TestOnlyAFurtherNodeWarns writes back one store, and permits the fleet as fold recover does. Three of the nodes that
// were down meanwhile are further, each by one kind of change.
func TestOnlyAFurtherNodeWarns(t *testing.T) {
	testkit.Long(t)
	t.Parallel()
	in := newIncident(t, recreated)
	source := in.add("source", in.hub, "")
	changes := map[*member]func(){
		in.add("changed", in.hub, "route.a."): func() { in.write("a", "x") },
		in.add("deleted", in.hub, "route.b."): func() { in.delete("b", "x") },
		in.add("added", in.hub, "route.c."):   func() { in.write("c", "y") },
	}
	in.add("equal", in.hub, "route.d.")
	for _, tenant := range []string{"a", "b", "c", "d"} {
		in.write(tenant, "same")
		in.write(tenant, "x")
	}
	in.start(in.members...)
	in.catchUp()
	in.stop(source)
	written := permit.WrittenStore{
		Scope: kv.AllKeys().String(), Revision: in.head(),
		Log: testkit.Value(in.bucket.Info(in.ctx())).Created.UnixNano(),
	}

	for _, change := range changes {
		change()
	}
	in.catchUp()
	for _, m := range in.members {
		in.stop(m)
	}

	in.happen()
	in.delete("d", "x")
	in.run(source, "lost-bucket.md", "restore-bucket")
	fleetPermit := permit.For(testkit.Value(in.bucket.Info(in.ctx())))
	fleetPermit.WrittenBack = []permit.WrittenStore{written}
	testkit.Must(t, fleetPermit.Write(in.ctx(), in.js, "edge"))

	in.start(in.members...)
	for _, m := range in.members {
		in.await(m.name+" follows the bucket", time.Minute, func() bool { return isWell(m.db.Status()) })
		if c, want := m.db.Status().SafetyCopy, changes[m] != nil; c == nil || c.Further != want {
			t.Errorf("%s has the safety copy %+v, want one with Further %t", m.name, c, want)
		}
	}
}
