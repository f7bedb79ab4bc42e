package main

import (
	"encoding/json"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/nats-io/nats-server/v2/server"

	"github.com/typedfold/fold/internal/nats/natsperm"
	"github.com/typedfold/fold/internal/testkit"
)

// afterNSC returns a user's lists after an nsc command. Like nsc, it adds first, and removes from both lists.
func afterNSC(p natsperm.Permissions, command string) natsperm.Permissions {
	given := func(flag string) (subjects []string) {
		for _, match := range regexp.MustCompile(flag+` '([^']+)'`).FindAllStringSubmatch(command, -1) {
			subjects = append(subjects, match[1])
		}
		return subjects
	}
	removed := given("--rm")
	edit := func(list []string, flag string) []string {
		list = slices.Compact(slices.Sorted(slices.Values(slices.Concat(list, given(flag)))))
		return slices.DeleteFunc(list, func(subject string) bool { return slices.Contains(removed, subject) })
	}
	return natsperm.Permissions{Publish: edit(p.Publish, "--allow-pub"), Subscribe: edit(p.Subscribe, "--allow-sub")}
}

func mayPublish(p natsperm.Permissions, subject string) bool {
	return slices.ContainsFunc(p.Publish, func(entry string) bool { return server.SubjectsCollide(entry, subject) })
}

// releasedUser has the flags of fold permissions, and what each release has printed for them.
type releasedUser struct {
	Flags   string
	Printed map[string]natsperm.Permissions
}

func TestRegeneratedPermissionsLogIn(t *testing.T) {
	t.Parallel()
	var users []releasedUser
	testkit.Must(t, json.Unmarshal(testkit.Value(os.ReadFile("testdata/permissions.json")), &users))
	a := newJWTAccount(t)
	for _, u := range users {
		older, newer := u.Printed["9b45f8d3"], u.Printed["987aa549"]
		u.Printed["both releases"] = natsperm.Permissions{
			Publish:   slices.Concat(older.Publish, newer.Publish),
			Subscribe: slices.Concat(older.Subscribe, newer.Subscribe),
		}
		needed, _ := permissionsAndWarning(t, u.Flags)
		u.Printed["this release"] = needed
		command := run(t, nil, strings.Fields("permissions --format nsc --user app "+u.Flags)...).out

		for release, before := range u.Printed {
			after := afterNSC(before, command)
			if err := a.logIn(after); err != nil {
				t.Errorf("%s, from %s: a login of %d bytes fails: %v", u.Flags, release, after.LoginBytes(), err)
			}
			for _, subject := range slices.Concat(needed.Publish, before.Publish) {
				isRetired := strings.Contains(subject, "-fleet.") && strings.Contains(subject, ".KV_")
				if !isRetired && !mayPublish(after, subject) {
					t.Errorf("%s, from %s: the user may not publish to %s", u.Flags, release, subject)
				}
			}
		}
	}
}

// nsc would also remove a subject from the user's deny lists.
func TestRegeneratedPermissionsRemoveNothingWithoutNeed(t *testing.T) {
	r := run(t, nil, strings.Fields("permissions --format nsc --user app --bucket edge --role writer,node")...)
	if !strings.HasPrefix(r.out, "nsc edit") || strings.Contains(r.out, "--rm") || r.err != "" {
		t.Errorf("got\n%s%swant an edit without --rm, and no warning", r.out, r.err)
	}
}
