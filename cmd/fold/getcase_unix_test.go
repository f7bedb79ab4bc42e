//go:build unix

package main

import (
	"regexp"
	"strings"
	"testing"

	"github.com/typedfold/fold/internal/cli"
)

const casedSchema = `syntax = "proto3"; package t;
import "fold/v1/options.proto";
import "google/protobuf/wrappers.proto";
option (fold.v1.file) = {bucket: "test"};
message User {
	option (fold.v1.table) = {
		key: "user.{tenant}.{id}"
		index: {name: "by_email" fields: ["tenant", "email"] unique: true ignore_case: true}
		index: {name: "by_tag" fields: "tags" order_by: "title" ignore_case: true}
		index: {name: "by_label" fields: "labels.key" ignore_case: true}
		index: {name: "by_nick" fields: "nick.value" ignore_case: true}
	};
	string tenant = 1; string id = 2; string email = 3; string title = 4; repeated string tags = 5;
	map<string, string> labels = 6; google.protobuf.StringValue nick = 7;
}
message Team {
	option (fold.v1.table) = {
		key: "team.{org}.{id}"
		index: {name: "by_id" fields: "id" ignore_case: true}
	};
	string org = 1; string id = 2;
}`

func TestGetIgnoresCaseWhereAnIndexDoes(t *testing.T) {
	w := newApplyWorld(t)
	w.file("proto/a.proto", casedSchema)
	w.file("rows.yaml", `
User:
- {tenant: Acme, id: a, email: Ann@Straße.de, title: Boss, tags: [Ops], labels: {Env: Prod}, nick: Annie}
- {tenant: acme, id: b, email: bob@example.com}
- {tenant: other, id: c, email: ann@strasse.de}
Team: [{org: x, id: Ops}, {org: x, id: ops}, {org: x, id: dev}, {org: y, id: OPS}]`)
	w.expect("apply -f DIR/rows.yaml --yes", cli.ExitOK)

	id := regexp.MustCompile(`"id": ?"(\w+)"`)
	for args, want := range map[string]string{
		"User email=ANN@STRASSE.DE":             "a c",
		"User tenant=ACME email=ANN@STRASSE.DE": "a",
		"User tenant=acme":                      "b", // not a lookup by the index
		"User tags=OPS":                         "a",
		"User title=boss":                       "",
		"User labels.ENV=Prod":                  "a",
		"User labels.Env=prod":                  "",
		"User nick=ANNIE":                       "a",
		"Team id=oPs":                           "Ops ops OPS",
		"Team org=x id=ops":                     "Ops ops",
		"Team org=X":                            "",
	} {
		var ids []string
		for _, match := range id.FindAllStringSubmatch(w.expect("get "+args, cli.ExitOK), -1) {
			ids = append(ids, match[1])
		}
		if got := strings.Join(ids, " "); got != want {
			t.Errorf("get %s: got the rows %q, want %q", args, got, want)
		}
	}

	w.expect("get User email=ann@strasse.de tenant=acme", cli.ExitOK, "Ann@Straße.de")
	w.expect("get Team org=x id=none", cli.ExitFailed, "has no row Team org=x id=none")
	w.file("new.json", `{"tenant": "ACME", "id": "d", "email": "BOB@example.com"}`)
	w.expect("put User -f DIR/new.json", cli.ExitFailed, "User tenant=acme id=b has the same value")
}
