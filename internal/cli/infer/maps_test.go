package infer

import (
	"strings"
	"testing"

	"github.com/typedfold/fold/internal/testkit"
)

// The later value of each bucket has a new name, which a message would not read.
func TestMapsWithFewEntries(t *testing.T) {
	for _, c := range []struct{ today, later string }{
		{`s {"NCQ4XK7TWLM2RB5HJ3YVGDZ6EAPUF":{"up":1}}`, `s {"NBZ7HD2MQX5TLK4WRC3JYVGE6APUF":{"up":1}}`},
		{`s {"web":{"id":"web","n":1}}`, `s {"db":{"id":"db","n":1}}`},
		{`s {"web":{"name":"web"},"db":{"name":"db","n":1}}`, `s {"mail":{"name":"mail"}}`},
		{`s {"n":1,"owed":{"cus_Nf8xK2":5}}`, `s {"owed":{"cus_x":1}}`},
		{`s {"n":1,"seen":{"V1StGXR8_Z5jdHi6B-myT":true}}`, `s {"seen":{"x":true}}`},
		{`s {"app_id":"shop","load":{"shop":1}}`, `s {"load":{"blog":1}}`},
		{`s {"n":1,"users":{"ann":{"role":"a"},"bob":{"role":"b"}}}`, `s {"users":{"eve":{"role":"a"}}}`},
		{`team.a.members {"ann":{"role":"a"},"bob":{"role":"b"}}`, `team.a.members {"eve":{"role":"a"}}`},
		{"cart.1 {\"tea\":{\"n\":1}}\ncart.2 {\"milk\":{\"n\":2}}", `cart.3 {"rice":{"n":1}}`},
		{"node.n1 {\"up\":true}\nleader {\"term\":1,\"vote\":{\"n1\":true}}", `leader {"term":2,"vote":{"n2":true}}`},
	} {
		parseFixture("b", c.today+"\n+"+c.later).infer(t)
	}
}

func TestDoubtAboutMaps(t *testing.T) {
	for value, want := range map[string]string{
		`{"n":1,"s":[{"on":true}]}`:                      "",
		`{"n":1,"scores":{"ann":3}}`:                     "S.Scores",
		`{"n":1,"load":{"shop-web":3}}`:                  "S.Load",
		`{"ann":{"role":"a"}}`:                           "S",
		`{"ann":{"role":"a"},"bob":{"role":"b"}}`:        "S",
		`{"n":1,"lag":{"node1":1,"node2":2}}`:            "S.Lag",
		`{"bid":1.5,"ask":2}`:                            "",
		`{"rules":[{"on":true}]}`:                        "",
		`{"n":1,"address":{"city":"a","line1":"b"}}`:     "",
		`{"n":1,"limits":{"cpu":1,"memory":"1Gi"}}`:      "",
		`{"sha256":"a","ipv4":"b","oauth2":{"s3":true}}`: "",
	} {
		r := parseFixture("b", "s "+value+"\n").infer(t)
		_, notes, _ := strings.Cut(strings.Join(r.Notes, "\n"), "the fields of ")
		if got, _, _ := strings.Cut(notes, " may be the keys of a map"); strings.ReplaceAll(got, "B", "S") != want || strings.Contains(r.Proto, "map<") {
			t.Errorf("%s: doubts %q, want %q\n%s", value, got, want, r.Proto)
		}
	}
}

func TestDoubtAboutAMapWhoseValuesDifferInKind(t *testing.T) {
	r := parseFixture("b", `flag.a {"variations":{"on":true,"off":false},"default":"on"}
flag.b {"variations":{"light":"white","dark":"black"},"default":"dark"}
flag.c {"variations":{"low":10,"high":100},"default":"low"}
`).infer(t)
	if notes := strings.Join(r.Notes, "\n"); !strings.Contains(notes, "Variations may be the keys of a map") {
		t.Errorf("the notes are %q, want one on the variations", notes)
	}
}

// Whatever the sample repeats, a later member with a variable's name is read, and is not rejected.
func TestVariablesAreNotMembers(t *testing.T) {
	for _, text := range []string{
		"user.1 {\"id\":1}\nuser.20 {\"id\":20}\n+user.3 {\"id\":4}\n+user.5 {}",
		"flag.dark {\"name\":\"dark\"}\nflag.beta {\"name\":\"beta\"}\n+flag.new {\"name\":\"New cart\"}",
		"user.1 {\"ID\":\"x\",\"key\":1,\"keyId\":2}\nuser.20 {\"key_id\":3}\n+user.3 {\"ID\":\"y\",\"key\":2}",
	} {
		f := parseFixture("b", text)
		for _, v := range testkit.Value(compileTables(t.Context(), f.infer(t).Proto))[0].Schema.Vars {
			if strings.Contains(squash(text), `"`+squash(v.Name)+`"`) {
				t.Errorf("variable %s for %s", v.Name, text)
			}
		}
	}
}

func TestBrokenValuesAreReported(t *testing.T) {
	for text, want := range map[string]string{
		`!config {"a":tr`:                              "cut off",
		"!config {\"a\":\"K\xc3":                       "cut off",
		"!user.1 [1,\n!user.2 {\"a\n+user.3 {\"a\":1}": "cut off",
		"!user.1 {\n!user.2 {\"a\nuser.3 {\"a\":1}":    "cut off",
		`!config {"a":NaN}`:                            "broken",
		`!config [{"a":1},]`:                           "broken",
		"motd.a hello\n!motd.b {\"a\":":                "broken",
		"motd.a {{name}}\nmotd.b [section]":            "",
		`log {"a":1} {"a":2}`:                          "",
	} {
		for _, m := range parseFixture("b", text).infer(t).Misfits {
			if !strings.Contains(m.Reason, want) {
				t.Errorf("%s: %s", text, m.Reason)
			}
		}
	}
}

func TestLongQuotedIntegerStaysQuoted(t *testing.T) {
	const value = `{"n":"9007199254740993"}`
	c := testkit.Value(compileTables(t.Context(), parseFixture("b", "a.1 "+value+"\na.2 {\"n\":7}").infer(t).Proto))[0]
	if got := string(testkit.Value(c.Encode(testkit.Value(c.DecodeNew([]byte(value), ""))))); got != value {
		t.Errorf("written as %s", got)
	}
}
