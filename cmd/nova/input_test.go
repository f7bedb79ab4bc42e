package main

import (
	"bytes"
	"encoding/json"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/nats-io/jwt/v2"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nkeys"

	"github.com/typedfold/fold/internal/cli"
	"github.com/typedfold/fold/internal/testkit"
)

// asUTF16 encodes ASCII text as Windows PowerShell saves it.
func asUTF16(text string) string {
	return "\xff\xfe" + strings.Join(strings.Split(strings.ReplaceAll(text, "\n", "\r\n"), ""), "\x00") + "\x00"
}

func TestInputAsPeopleSaveIt(t *testing.T) {
	const a, b = `{"body":"YQ=="}`, `{"body_text":"b"}`
	for _, c := range []struct{ format, in, bodies, message string }{
		{formatJSON, "\n" + a + "\n\n \r\n" + b, "a|b", ""},
		{formatJSON, "\ufeff" + a + "\r\n\ufeff" + b, "a|b", ""},
		{formatJSON, asUTF16(a + "\n" + b + "\n"), "a|b", ""},
		{formatJSON, a + "\n\n" + b + "]" + b, "a", "line 3: column 18: more text"},
		{formatJSON, a + "\r" + b + "\r\r{", "a|b", "line 4: column 2: unexpected end"},
		{formatJSON, "[" + a + "," + b + "]", "", "line 1: this is a JSON array"},
		{formatJSON, "\r\n[\r\n" + a + "]", "", "line 2: this is a JSON array"},
		{formatJSON, "[" + strings.Repeat(a+",", maxLine/len(a)) + a + "]", "", "line 1: this is a JSON array"},
		{formatJSON, "[INFO] up", "", "invalid JSON"},
		{formatBase64, "YWJj\rZGVm\r\r\nYQ==\r", "abc|def|a", ""},
		{formatText, strings.Repeat("a\r", maxLine), "", "a CR without LF does not end a line, so"},
		{formatJSON, "null", "", "not a record"},
		{formatJSON, "{\"body_text\":\"\xe9\"}", "", "not UTF-8"},
		{formatBase64, "\ufeffYQ==\r\n\r\nYg==", "a||b", ""},
		{formatText, "a\n\n b ", "a|| b ", ""},
		{formatText, "a\nb\r\nc\r\n", "a|b|c", "line 2: the CR"},
		{formatText, "\ufeffa", "a", "byte order mark"},
		{formatText, asUTF16("a\nb\n"), "a|b", "UTF-16"},
		{formatText, asUTF16("a\nb") + "c", "a", "line 2: the text has"},
		{formatText, "caf\xe9", "caf\xe9", "not UTF-8"},
		{formatText, "\xff", "\xff", "not UTF-8"},
		{formatText, "\ufeff", "", "byte order mark"},
		{formatText, "a\rb", "a\rb", "CR without LF"},
		{formatRaw, "\ufeffa\r\n\xff", "\ufeffa\r|\xff", ""},
	} {
		var rejected bytes.Buffer
		var bodies []string
		in := readAll(testkit.Context(t), newRecordReader(strings.NewReader(c.in), c.format, &rejected))
		for rec := range in.records {
			bodies = append(bodies, string(rec.Body))
		}
		if in.err != nil {
			rejected.WriteString(in.err.Error())
		}
		if strings.Join(bodies, "|") != c.bodies || strings.Count(rejected.String(), c.message) != 1 {
			t.Errorf("%s %.80q: got %q and %q", c.format, c.in, bodies, &rejected)
		}
	}
}

func TestSecretFilesAsPeopleSaveThem(t *testing.T) {
	read := func(file string) string {
		b, err := os.ReadFile(file)
		testkit.Must(t, err)
		return string(b)
	}
	save := func(text string) string {
		file := filepath.Join(t.TempDir(), "file")
		testkit.Must(t, os.WriteFile(file, []byte(text), 0o600))
		return file
	}
	cert, key := newAuthority(t, "ca").issue(t, "server", true)
	user, err := nkeys.CreateUser()
	testkit.Must(t, err)
	seed, err := user.Seed()
	testkit.Must(t, err)
	decorated, err := jwt.DecorateSeed(seed)
	testkit.Must(t, err)
	creds := "-----BEGIN NATS USER JWT-----\na.b.c\n------END NATS USER JWT------\n\n" + string(decorated)
	for _, form := range []func(string) string{
		asUTF16,
		func(s string) string { return "\ufeff" + s },
		func(s string) string { return "  " + strings.ReplaceAll(s, "\n", " \r\n  ") },
	} {
		var o, plain nats.Options
		testkit.Must(t, natsTLS(save(form(read(cert))), save(form(read(cert))), save(form(read(key))))(&o))
		nkey, err := natsNkey(save(form(string(seed))))
		testkit.Must(t, err)
		testkit.Must(t, nkey(&plain))
		if public, _ := user.PublicKey(); plain.Nkey != public || o.TLSCertCB == nil || o.RootCAsCB == nil {
			t.Error("an option of the connection is missing")
		}
		testkit.Must(t, natsCredentials(save(form(creds)))(&o))
		signature, err := o.SignatureCB([]byte("nonce"))
		testkit.Must(t, err)
		testkit.Must(t, user.Verify([]byte("nonce"), signature))
		if got, err := o.UserJWT(); got != "a.b.c" {
			t.Errorf("JWT %q, %v", got, err)
		}
		if got, err := bearerToken(save(form("secret\n")), ""); got != "secret" {
			t.Errorf("token %q, %v", got, err)
		}
	}
	if _, err := bearerToken(save("# note\nsecret"), ""); err == nil || strings.Contains(err.Error(), "secret") {
		t.Errorf("two lines: %v", err)
	}
	if _, err := authorities(save(read(cert) + read(cert)[:100])); err == nil {
		t.Error("a truncated certificate is ignored")
	}
}

func TestNumbersMeanWhatWasTyped(t *testing.T) {
	t.Parallel()
	w := serve(t)
	holds(t, w.fails(t, cli.ExitUsage, "", "create", addr, "--max-age", "-1h").Error, "negative")
	w.ok(t, "", "create", addr, "--max-records", "0100")
	holds(t, w.ok(t, "", "describe", addr), "100 records")
	if help := w.ok(t, "", "read", "--help"); strings.Contains(help, "(default 0)") {
		t.Error(help)
	}
}

func TestControlCharactersDoNotReachATerminal(t *testing.T) {
	t.Parallel()
	w := serve(t)
	w.ok(t, "", "create", addr)
	const name = "\u009b\x7f\u202e"
	w.ok(t, `{"body_text":"é\t\u001b[2J\n\u009b","headers":[{"name":"`+name+`"}]}`, "append", addr, "--format", "json")
	onTerminal := func(args ...string) string {
		var out output
		p := &program{env: func(name string) string { return w.env[name] }, Stdout: &out, Stderr: &out, progressAfter: testkit.Patience, terminal: true}
		p.run(testkit.Context(t), args)
		return out.String()
	}
	const exact = "é\t\x1b[2J\n\u009b\n"
	got := []string{onTerminal("read", addr), onTerminal("read", addr, "--format", "raw"), w.run(t, "", "read", addr).out}
	if want := []string{"é\t" + `\x1b[2J\n\u009b` + "\n", exact, exact}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
	for _, args := range [][]string{{"tail", addr, "--json"}, {"fence", addr, name, "--json"}, {"describe", addr}, {"rm", name}} {
		if got := onTerminal(args...); strings.ContainsAny(got, name) {
			t.Errorf("%q: %q", args, got)
		}
	}
	var rec recordFacts
	if err := json.Unmarshal([]byte(onTerminal("read", addr, "--json")), &rec); err != nil || rec.Headers[0].Name != name {
		t.Errorf("%+v, %v", rec, err)
	}
}

func TestAMistakeInAFileNamesIt(t *testing.T) {
	t.Parallel()
	w := serve(t)
	w.ok(t, "", "create", addr)
	file := filepath.Join(t.TempDir(), "records.jsonl")
	testkit.Must(t, os.WriteFile(file, []byte("{\"body_text\":\"K\xf6ln\"}\n"), 0o600))
	failed := w.fails(t, cli.ExitUsage, "", "append", addr, "--format", "json", "--input", file)
	holds(t, failed.Error, file+": line 1: column 16: the text is not UTF-8")
}
