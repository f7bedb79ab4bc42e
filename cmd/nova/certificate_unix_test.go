//go:build unix

package main

import (
	"bufio"
	"os"
	"os/exec"
	"os/signal"
	"strings"
	"syscall"
	"testing"

	"github.com/typedfold/fold/internal/cli"
	"github.com/typedfold/fold/internal/testkit"
)

func TestServeTakesRenewedTLSFiles(t *testing.T) {
	t.Parallel()
	replace := func(file, with string) {
		t.Helper()
		if err := os.Rename(with, file); err != nil {
			t.Fatal(err)
		}
	}
	first, second, clients := newAuthority(t, "first"), newAuthority(t, "second"), newAuthority(t, "clients")
	cert, key := first.issue(t, "nova", true)
	w := serve(t, "--tls-cert", cert, "--tls-key", key, "--tls-client-ca", clients.file)
	list := func(trusted, issuer *authority) []string {
		cert, key := issuer.issue(t, "client", false)
		return []string{"ls", "--ca", trusted.file, "--cert", cert, "--key", key}
	}

	newCert, newKey := second.issue(t, "nova", true)
	replace(cert, newCert)
	for range 2 {
		w.ok(t, "", list(first, clients)...)
	}
	if log := w.served.err.String(); strings.Count(log, "TLS files are unusable") != 1 {
		t.Errorf("want one warning for a certificate without its key, got:\n%s", log)
	}
	replace(key, newKey)
	w.ok(t, "", list(second, clients)...)

	newClients := newAuthority(t, "new clients")
	replace(clients.file, newClients.file)
	w.ok(t, "", list(second, newClients)...)
	w.fails(t, cli.ExitUnreachable, "", list(second, clients)...)
}

func TestServeSurvivesSIGHUP(t *testing.T) {
	testkit.Long(t)
	// A child would inherit an ignored signal from the servers of other tests. It does not inherit a handler.
	_, stop := signal.NotifyContext(t.Context(), syscall.SIGHUP)
	defer stop()
	cmd := exec.CommandContext(testkit.Context(t), os.Args[0], "serve", "--listen", "127.0.0.1:0", "--data", t.TempDir())
	cmd.Env = []string{asProgram + "=1"}
	out, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	defer func() {
		_ = cmd.Process.Signal(syscall.SIGTERM) // Wait reports a process that has ended
		if err := cmd.Wait(); err != nil {
			t.Error(err)
		}
	}()
	line, err := bufio.NewReader(out).ReadString('\n')
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Process.Signal(syscall.SIGHUP); err != nil {
		t.Fatal(err)
	}
	w := &world{env: map[string]string{"NOVA_SERVER": strings.TrimSpace(strings.TrimPrefix(line, "nova serves on "))}}
	w.ok(t, "", "ls")
}
