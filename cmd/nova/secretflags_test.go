package main

import (
	"encoding/base64"
	"fmt"
	"strings"
	"testing"

	"github.com/nats-io/nkeys"

	"github.com/typedfold/fold/internal/cli"
)

func TestMisplacedSecretsAreNotPrinted(t *testing.T) {
	w := &world{env: map[string]string{"NOVA_SERVER": "https://" + closedPort(t)}}
	for _, flag := range []string{"--token=geheim", "-token=geheim", "--token-file=geheim", "--cert=-----BEGIN geheim"} {
		if f := w.fails(t, cli.ExitUsage, "", "ls", flag); strings.Contains(fmt.Sprint(f), "geheim") {
			t.Errorf("%s: %v", flag, f)
		}
	}
}

func TestServePrintsNoMisplacedCredentials(t *testing.T) {
	user, err := nkeys.CreateUser()
	if err != nil {
		t.Fatal(err)
	}
	seed, err := user.Seed()
	if err != nil {
		t.Fatal(err)
	}
	creds := "-----BEGIN USER NKEY SEED-----\n" + string(seed)
	for _, secret := range []string{string(seed), creds, base64.StdEncoding.EncodeToString([]byte(creds))} {
		expectRefusal := func(w *world, flag string) {
			f := fmt.Sprint(w.fails(t, cli.ExitUsage, "", "serve", "--listen=127.0.0.1:0", "--nats=nats://"+closedPort(t), flag))
			if !strings.Contains(f, "holds the content of a file") || strings.Contains(f, secret[len(secret)-20:]) {
				t.Errorf("%s: %s", flag, f)
			}
		}
		for _, name := range []string{"--creds", "--nats-nkey", "--nats-key"} {
			expectRefusal(&world{}, name+"="+secret)
		}
		expectRefusal(&world{env: map[string]string{"NATS_CREDS": secret}}, "--listen=127.0.0.1:0")
	}
}
