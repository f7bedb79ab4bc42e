package main

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nkeys"

	"github.com/typedfold/fold/internal/cli"
	"github.com/typedfold/fold/internal/testkit"
	foldtestv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/runtime/natskv"
)

func writeFile(t *testing.T, dir, name, text string) string {
	t.Helper()
	path := filepath.Join(dir, name)
	testkit.Must(t, os.MkdirAll(filepath.Dir(path), 0o700))
	testkit.Must(t, os.WriteFile(path, []byte(text), 0o600))
	return path
}

// selfSigned writes a certificate that serves as authority, server and client.
func selfSigned(t *testing.T, dir string) (cert, key string) {
	t.Helper()
	public, private, err := ed25519.GenerateKey(nil)
	testkit.Must(t, err)
	template := &x509.Certificate{NotAfter: time.Now().Add(time.Hour), IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)}}
	der, err := x509.CreateCertificate(rand.Reader, template, template, public, private)
	testkit.Must(t, err)
	pkcs8, err := x509.MarshalPKCS8PrivateKey(private)
	testkit.Must(t, err)
	return writeFile(t, dir, "cert.pem", string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}))),
		writeFile(t, dir, "key.pem", string(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: pkcs8})))
}

// TestConnectsAsNatsDoes uses a server that requires a client certificate, an nkey and a private inbox prefix.
func TestConnectsAsNatsDoes(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	cert, key := selfSigned(t, dir)
	config, err := server.GenTLSConfig(&server.TLSConfigOpts{CertFile: cert, KeyFile: key, CaFile: cert, Verify: true})
	testkit.Must(t, err)
	user, err := nkeys.CreateUser()
	testkit.Must(t, err)
	public, err := user.PublicKey()
	testkit.Must(t, err)
	seed, err := user.Seed()
	testkit.Must(t, err)
	nkey := writeFile(t, dir, "user.nk", string(seed))
	url := natstest.New(t, natstest.Options{Tune: func(o *server.Options) {
		o.TLSConfig, o.TLSVerify, o.TLSTimeout, o.AuthTimeout = config, true, 60, 60
		o.Nkeys = []*server.NkeyUser{{Nkey: public, Permissions: &server.Permissions{Subscribe: &server.SubjectPermission{Allow: []string{"mine.>"}}}}}
	}}).URL()
	conn, err := natskv.Connect(testkit.Context(t), natskv.ConnectOptions{URL: url, CAFile: cert, CertFile: cert, KeyFile: key, NKeyFile: nkey, InboxPrefix: "mine"})
	testkit.Must(t, err)
	defer func() { testkit.Must(t, conn.Shutdown(testkit.Context(t))) }()
	js, err := conn.JetStream()
	testkit.Must(t, err)
	(&world{js: js}).create(t, natskv.BucketConfig{})

	succeeds(t, nil, "fence", "test", "one", "-s", url, "--tlsca", cert, "--tlscert", cert, "--tlskey", key, "--nkey", nkey, "--inbox-prefix", "mine")
	succeeds(t, map[string]string{"NATS_URL": url, "NATS_CA": cert, "NATS_CERT": cert, "NATS_KEY": key, "NATS_NKEY": nkey}, "token", "test", "--inbox-prefix", "mine")
	writeFile(t, dir, ".config/nats/context/prod.json",
		fmt.Sprintf(`{"url": %q, "ca": "~/cert.pem", "cert": "$HOME/cert.pem", "key": %q, "nkey": %q, "inbox_prefix": "mine", "nsc": ""}`, url, key, "file://"+nkey))
	succeeds(t, map[string]string{"HOME": dir}, "token", "test", "--context", "prod", "-s", url)
	holdsAll(t, run(t, nil, "token", "test", "-s", url).err, "--tlsca")
}

func TestContexts(t *testing.T) {
	dir := t.TempDir()
	writeFile(t, dir, "nats/context.txt", "a\r\n")
	for name, text := range map[string]string{
		"a": "\ufeff" + `{"url": "url-a", "creds": "creds-a"}`, "b": `{"url": "url-b", "nkey": "nkey-b"}`,
		"broken": `{"token": hidden}`, "proxy": `{"socks_proxy": "hidden"}`, "vault": `{"token": "op://hidden"}`,
	} {
		writeFile(t, dir, "nats/context/"+name+".json", text)
	}
	for _, c := range []struct {
		flags            serverFlags
		env, value, want string
	}{
		{want: "[url-a creds-a]"},
		{flags: serverFlags{noContext: true}, want: "4222 ]"},
		{flags: serverFlags{server: "other"}, want: "[other ]"},
		{env: "NATS_URL", value: "other", want: "[other ]"},
		{env: "NATS_CONTEXT", value: "b", want: "[url-b nkey-b]"},
		{env: "NATS_NKEY", value: "env", want: "[url-a env]"},
		{flags: serverFlags{nkey: "flag"}, env: "NATS_CREDS", value: "env", want: "[url-a flag]"},
		{flags: serverFlags{context: filepath.Join(dir, "nats/context/b.json"), server: "other"}, want: "[other nkey-b]"},
		{flags: serverFlags{context: "absent"}, want: `context "absent"`},
		{flags: serverFlags{context: "broken"}, want: "invalid JSON at byte 11"},
		{flags: serverFlags{context: "proxy"}, want: "socks_proxy is not supported"},
		{flags: serverFlags{context: "vault"}, want: "op:// references"},
	} {
		o, err := c.flags.options(func(name string) string { return map[string]string{"XDG_CONFIG_HOME": dir, c.env: c.value}[name] })
		if got := fmt.Sprint([]string{o.URL, o.CredsFile + o.NKeyFile}, err); !strings.Contains(got, c.want) || strings.Contains(got, "hidden") {
			t.Errorf("%+v: %s", c, got)
		}
	}
}

func TestAContextGivesTheAPIPrefixUnlessAFlagNamesADomain(t *testing.T) {
	dir := t.TempDir()
	writeFile(t, dir, "app.json", `{"jetstream_api_prefix": "JS.data.API"}`)
	for domain, want := range map[string]string{"": "JS.data.API", "hub": ""} {
		flags := serverFlags{context: filepath.Join(dir, "app.json"), domain: domain}
		o, err := flags.options(func(string) string { return "" })
		if err != nil || o.APIPrefix != want || o.Domain != domain {
			t.Errorf("prefix %q, domain %q, error %v; want %q, %q and none", o.APIPrefix, o.Domain, err, want, domain)
		}
	}
}

func TestUserWithoutAPasswordIsAToken(t *testing.T) {
	w := newWorld(t, natskv.BucketConfig{}, natstest.Options{Token: "hidden"})
	succeeds(t, map[string]string{"NATS_URL": w.srv.URL(), "NATS_USER": "hidden"}, "token", "test")
}

func TestAWrongPasswordAndAnOutageHaveTheirOwnHints(t *testing.T) {
	t.Parallel()
	srv := natstest.New(t, natstest.Options{User: "node", Password: "right"})
	silent, err := net.Listen("tcp", "127.0.0.1:0")
	testkit.Must(t, err)
	defer silent.Close()

	env := map[string]string{"NATS_USER": "node", "NATS_PASSWORD": "hunter2"}
	for _, c := range []struct{ server, timeout, want string }{
		{srv.URL(), "1m", "hint: the server refused the login"},
		{silent.Addr().String(), "100ms", "hint: no server answered"},
	} {
		got := run(t, env, "token", "test", "--server", c.server, "--timeout", c.timeout).err
		if !strings.Contains(got, c.want) || strings.Contains(got, "Creds:none") || strings.Contains(got, "hunter2") {
			t.Errorf("got %s\nwant %q, and neither Creds:none nor the password", got, c.want)
		}
	}
}

func TestAnEmptyFlagDoesNotChooseAnotherServer(t *testing.T) {
	url := natstest.New(t).URL()
	file := writeFile(t, t.TempDir(), "context.json", fmt.Sprintf(`{"url": %q}`, url))
	wantRefused := func(env map[string]string, flag string) {
		t.Helper()
		name, _, _ := strings.Cut(flag, "=")
		r := run(t, env, "bucket", "create", "b", flag)
		if r.code != cli.ExitUsage || !strings.Contains(r.err, name+" is empty") {
			t.Errorf("%s with %v: got code %d and %q, want a refusal", flag, env, r.code, r.err)
		}
	}

	for _, env := range []map[string]string{{"NATS_URL": url}, {"NATS_CONTEXT": file}} {
		wantRefused(env, "--server=")
		wantRefused(env, "--context=")
	}
	for _, flag := range []string{"--domain=", "--js-domain=", "--js-api-prefix="} {
		wantRefused(map[string]string{"NATS_URL": url, "NATS_DOMAIN": "hub"}, flag)
	}
	newDesk(t, url).wantStreams()

	// Nothing takes the place of these.
	succeeds(t, nil, "bucket", "create", "b", "--server="+url, "--context=", "--domain=", "--js-api-prefix=")
	rows := writeFile(t, t.TempDir(), "rows.yaml", "Route: {tenant: t, domain: a}")
	succeeds(t, nil, "apply", "--check", "-f", rows, "--schema", schemaFile(t, &foldtestv1.Route{}), "--server=")
}
