package server_test

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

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

func TestReloadKeepsTheGrantsOfAnUnusableFile(t *testing.T) {
	first := grantsFile("s3cret", `{}`)
	auth, reload := reloadable(t, first)
	for _, text := range []string{"", "{}", first[:40], grantsFile("n3w ", `{}`), grantsFile("n3w", `{"a":["b"]}`)} {
		changed, err := reload(text)
		if changed || err == nil || strings.Contains(err.Error(), "s3c") || strings.Contains(err.Error(), "n3w") {
			t.Errorf("%q: got %v, %v; want an error without the token", text, changed, err)
		}
		if !auth.Knows("Bearer s3cret") || auth.Knows("Bearer n3w") {
			t.Errorf("%q has changed the grants", text)
		}
	}
	if changed, err := reload(first); changed || err != nil {
		t.Errorf("the first file again: got %v, %v; want no change", changed, err)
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

			_, err = reload(c.file)
			testkit.Must(t, err)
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
