package server_test

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"connectrpc.com/connect"

	novav1 "github.com/typedfold/fold/gen/go/nova/v1"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/server"
)

func grantsFile(token, namespaces string) string {
	return fmt.Sprintf(`{"grants":[{"name":"ingest","token":%q,"namespaces":%s}]}`, token, namespaces)
}

// reloadable returns an Auth, and a function that rewrites its file and reloads it.
func reloadable(t *testing.T, text string) (*server.Auth, func(string) (bool, error)) {
	path := filepath.Join(t.TempDir(), "auth.json")
	testkit.Must(t, os.WriteFile(path, []byte(text), 0o600))
	auth, err := server.LoadAuth(path)
	testkit.Must(t, err)
	return auth, func(text string) (bool, error) {
		testkit.Must(t, os.WriteFile(path, []byte(text), 0o600))
		return auth.Reload()
	}
}

func TestReloadOfAFileWithAMistakeRevokesOnlyWhatWasRemoved(t *testing.T) {
	const (
		stays = `{"name": "operator", "token": "s3c//r&t #1", "namespaces": {"*": ["read"]}}`
		goes  = `{"name": "ingest", "token": "s3c", "namespaces": {"demo": ["read"]}}`
	)
	file := func(lines ...string) string { return "{\"grants\": [\n  " + strings.Join(lines, "\n  ") + "\n]}\n" }
	edited := func(old, with string) string { return file(strings.Replace(stays, old, with, 1)) }
	first := file(stays+",", goes)
	for name, text := range map[string]string{
		"a stray comma":           file(stays + ","),
		"a comment with slashes":  file(stays+",", "// "+goes),
		"a comment with a hash":   file(stays, "#"+goes),
		"a comment of some lines": file(stays+", /*", goes, "*/"),
		"a missing comma":         file(stays, strings.Replace(goes, "s3c", "n3w", 1)),
		"a longer token":          file(stays+",", strings.Replace(goes, `s3c",`, `s3c n3w"`, 1)),
		"a missing quote":         edited(`#1"`, `#1`),
		"a missing brace":         edited(`{"name"`, `"name"`),
		"an unknown field":        edited("namespaces", "namespace"),
		"an unknown verb":         edited("read", "raed"),
		"an escaped token":        edited(`//r&t #1",`, `\/\/r\u0026t #1"`),
		"a repeated token":        file(stays+",", stays),
		"Latin-1":                 edited("operator", "op\xe9rateur"),
		"UTF-16 without a mark":   strings.Join(strings.Split(file(stays), ""), "\x00") + "\x00",
	} {
		t.Run(name, func(t *testing.T) {
			auth, reload := reloadable(t, first)
			for _, wantChange := range []bool{true, false} {
				changed, err := reload(text)
				if changed != wantChange || err == nil || !strings.HasSuffix(err.Error(), `grants to ["ingest"]`) {
					t.Fatalf("got %v, %v; want %v, and an error that names the revoked grant", changed, err, wantChange)
				}
				if strings.Contains(err.Error(), "s3c") || strings.Contains(err.Error(), "n3w") {
					t.Errorf("the error has a token: %v", err)
				}
			}
			for token, want := range map[string]bool{"s3c//r&t #1": true, "s3c": false, "n3w": false} {
				if auth.Knows("Bearer "+token) != want {
					t.Errorf("%q works: got %v, want %v", token, !want, want)
				}
			}
			if changed, err := reload(first); !changed || err != nil || !auth.Knows("Bearer s3c") {
				t.Errorf("the first file again: got %v, %v; want the token back", changed, err)
			}
		})
	}
}

func TestReloadWaitsForAFileThatIsBeingWritten(t *testing.T) {
	first := grantsFile("s3cret", `{}`)
	for text, hasToken := range map[string]bool{"": false, first[:40]: false, first[:len(first)-1]: true} {
		synctest.Test(t, func(t *testing.T) {
			auth, reload := reloadable(t, first)
			for range 10 {
				if changed, err := reload(text); changed || err == nil || !auth.Knows("Bearer s3cret") {
					t.Fatalf("%q: got %v, %v; want an error and no change", text, changed, err)
				}
				time.Sleep(time.Second)
			}
			if _, err := reload(text); err == nil || auth.Knows("Bearer s3cret") != hasToken {
				t.Errorf("%q after 10 s: got %v; want an error, and a working token: %v", text, err, hasToken)
			}
			if _, err := reload(first); err != nil || !auth.Knows("Bearer s3cret") {
				t.Errorf("the first file again: got %v; want the token back", err)
			}
		})
	}
}

func TestReloadEndsTheCallsOfARevokedGrant(t *testing.T) {
	for name, c := range map[string]struct {
		file   string
		status int // of a new read
	}{
		"removed":    {grantsFile("other", `{"*":["read","append"]}`), http.StatusUnauthorized},
		"none left":  {`{"grants":[]}`, http.StatusUnauthorized},
		"restricted": {grantsFile("s3cret", `{"other":["read","append"]}`), http.StatusForbidden},

		"removed with a mistake":    {`{"grants":[,]}`, http.StatusUnauthorized},
		"restricted with a mistake": {grantsFile("s3cret", `{"demo":["append",]}`), http.StatusForbidden},
	} {
		t.Run(name, func(t *testing.T) {
			const bearer = "Bearer s3cret"
			ctx := testkit.Context(t)
			auth, reload := reloadable(t, grantsFile("s3cret", `{"demo":["read","append","admin"]}`))
			r := serve(t, natstest.New(t), server.Options{Auth: auth})
			r.want(ctx, http.StatusCreated, "", "PUT", "/v1/demo/events", `{"memory":true}`, "Authorization", bearer)

			session := r.rpc().AppendSession(ctx)
			session.RequestHeader().Set("Authorization", bearer)
			testkit.Must(t, session.Send(&novav1.AppendSessionRequest{Message: &novav1.AppendSessionRequest_Open_{
				Open: &novav1.AppendSessionRequest_Open{Addr: addr},
			}}))
			defer func() { _ = session.CloseRequest() }()
			appendOne := func() {
				t.Helper()
				message := &novav1.AppendSessionRequest_Batch{Batch: batch("a")}
				testkit.Must(t, session.Send(&novav1.AppendSessionRequest{Message: message}))
				if got, err := session.Receive(); got.GetAck() == nil {
					t.Fatalf("got %v, %v; want an acknowledgment", got, err)
				}
			}
			_, err := session.Receive()
			testkit.Must(t, err)
			appendOne()
			q := connect.NewRequest(&novav1.ReadRequest{Addr: addr, Follow: true})
			q.Header().Set("Authorization", bearer)
			read, err := r.rpc().Read(ctx, q)
			testkit.Must(t, err)
			readOne := func() {
				t.Helper()
				for read.Receive() {
					if len(read.Msg().GetRecords()) > 0 {
						return
					}
				}
				t.Fatalf("the read ended with %v; want a record", read.Err())
			}
			readOne()

			_, err = reload(grantsFile("s3cret", `{"*":["read","append","admin"]}`)) // takes nothing away
			testkit.Must(t, err)
			appendOne()
			readOne()

			if changed, err := reload(c.file); !changed || (err != nil) != strings.HasSuffix(name, "mistake") {
				t.Fatalf("got %v, %v; want a change", changed, err)
			}
			_, sessionErr := session.Receive()
			for read.Receive() {
			}
			for call, err := range map[string]error{"session": sessionErr, "read": read.Err()} {
				if connect.CodeOf(err) != connect.CodeUnavailable || !strings.Contains(err.Error(), "bearer token") {
					t.Errorf("the %s ended with %v; want unavailable because of the token", call, err)
				}
			}
			r.want(ctx, c.status, "bearer token", "GET", "/v1/demo/events/records", "", "Authorization", bearer)
		})
	}
}

func TestAMistakeInQuotesRevokesNoToken(t *testing.T) {
	const (
		first = `{"name": "operator", "token": "s3cret", "namespaces": {"demo": ["read"]}}`
		other = `{"name": "ingest", "namespaces": {"demo": ["read"]}, "token": "other"}`
		valid = "{\"grants\": [\n" + first + ",\n" + other + "\n]}\n"
	)
	for _, edit := range [][2]string{
		{`operator"`, `operator`}, {`"s3cret`, `s3cret`}, {`other"`, `other`},
		{`"s3cret"`, `'s3cret'`}, {`"s3cret"`, `“s3cret”`},
	} {
		text := strings.Replace(valid, edit[0], edit[1], 1)
		for _, text := range []string{text, strings.ReplaceAll(text, "\n", "") + "\n"} {
			auth, reload := reloadable(t, valid)
			if _, err := reload(text); err == nil || !auth.Knows("Bearer s3cret") || !auth.Knows("Bearer other") {
				t.Errorf("%s: got %v, want an error and two working tokens", text, err)
			}
		}
	}
}
