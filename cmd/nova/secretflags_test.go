package main

import (
	"fmt"
	"strings"
	"testing"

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
