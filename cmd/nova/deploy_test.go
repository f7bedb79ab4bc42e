package main

import (
	"crypto/tls"
	"crypto/x509"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats-server/v2/conf"

	"github.com/typedfold/fold/internal/cli"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/deploytest"
	"github.com/typedfold/fold/internal/testkit/natstest"
)

// TestDeployments runs nova with the arguments of each file in deploy/, and sends its probes and its scrape.
func TestDeployments(t *testing.T) {
	t.Parallel()
	ca, roots := newAuthority(t, "ours"), x509.NewCertPool()
	roots.AddCert(ca.cert)
	kubelet := http.Client{Timeout: testkit.Patience, Transport: &http.Transport{DisableKeepAlives: true, TLSClientConfig: &tls.Config{RootCAs: roots}}}
	files := map[string]string{"auth.json": filepath.Join(t.TempDir(), "auth.json")}
	files["tls.crt"], files["tls.key"] = ca.issue(t, "nova", true)
	const grants = `{"grants":[{"name":"a","token":"t","namespaces":{"*":["admin"]}},
		{"name":"prometheus","token":"p"}]}`
	if err := os.WriteFile(files["auth.json"], []byte(grants), 0o600); err != nil {
		t.Fatal(err)
	}
	cluster := natstest.New(t)
	for _, s := range deploytest.Read(t, "../../deploy", "Containerfile", "systemd/nova*", "kubernetes/nova*") {
		t.Run(s.File, func(t *testing.T) {
			r := start(t, nil, nil, s.Local(t, cluster.URL(), files)...)
			if !strings.Contains(s.File, "cluster") {
				holds(t, r.printed(t, `durability.*\n`)[0], "synced to the disk before each acknowledgement")
			}
			at := map[string]string{
				"--listen":  r.printed(t, `(?:serves on |"url":")https://([\d.:]+)`)[1],
				"--metrics": r.printed(t, `https://([\d.:]+)/metrics`)[1],
			}
			for _, p := range s.Probes {
				request := testkit.Value(http.NewRequest(http.MethodGet, p.Scheme+"://"+at[p.Flag]+p.Path, nil))
				if p.HasToken {
					request.Header.Set("Authorization", "Bearer p")
				}
				testkit.Eventually(t, "200 from "+p.Path, func() bool {
					a, err := kubelet.Do(request)
					if err != nil {
						t.Fatal(err)
					}
					_ = a.Body.Close()
					if a.StatusCode/100 == 4 {
						t.Fatalf("%+v: %s", p, a.Status)
					}
					return a.StatusCode == http.StatusOK
				})
			}
			w := &world{env: map[string]string{"NOVA_SERVER": "https://" + at["--listen"], "NOVA_TOKEN": "t"}}
			w.ok(t, "", "create", addr, "--if-absent", "--ca", ca.file)
			if code := r.end(t); code != cli.ExitOK {
				t.Errorf("exit code %d: %s", code, &r.err)
			}
		})
	}
}

// systemd copies a credential when the service starts, so nova would not see a change to it.
func TestUnitsNameTheOriginalsOfReloadedFiles(t *testing.T) {
	for _, s := range deploytest.Read(t, "../../deploy", "systemd/nova*") {
		for _, arg := range s.Args {
			isReloaded := strings.HasPrefix(arg, "--auth=") || strings.HasPrefix(arg, "--tls-")
			if isReloaded && strings.Contains(arg, "CREDENTIALS_DIRECTORY") {
				t.Errorf("%s has %s", s.File, arg)
			}
		}
	}
}

func TestDeploymentsOnAClusterWaitForNATS(t *testing.T) {
	find := func(file, pattern string) []string {
		text := testkit.Value(os.ReadFile("../../deploy/" + file))
		found := regexp.MustCompile(pattern).FindStringSubmatch(string(text))
		if found == nil {
			t.Fatalf("%s has no match for %s", file, pattern)
		}
		return found
	}
	find("systemd/nova-cluster.conf", `--nats-wait=`)
	find("systemd/nova.service", `Type=exec`) // so the start timeout does not cover the wait
	const manifest = "kubernetes/nova-cluster.yaml"
	wait := testkit.Value(time.ParseDuration(find(manifest, `--nats-wait=(\w+)`)[1]))
	probe := find(manifest, `(?s)startupProbe:.*?periodSeconds: (\d+).*?failureThreshold: (\d+)`)
	seconds := testkit.Value(strconv.Atoi(probe[1])) * testkit.Value(strconv.Atoi(probe[2]))
	if float64(seconds) <= wait.Seconds() {
		t.Errorf("the startup probe allows %d s, want more than --nats-wait=%v", seconds, wait)
	}
}

// TestShippedServersSyncEachWrite reads each file in deploy/nats with the parser of nats-server.
func TestShippedServersSyncEachWrite(t *testing.T) {
	files, err := filepath.Glob("../../deploy/nats/*.conf")
	if err != nil || len(files) < 2 {
		t.Fatalf("found %q: %v", files, err)
	}
	for _, file := range files {
		text, err := os.ReadFile(file)
		testkit.Must(t, err)
		// The operator supplies the users and the variables.
		settings, err := conf.Parse(strings.NewReplacer("include users.conf", "", "$", "").Replace(string(text)))
		testkit.Must(t, err)
		if jetStream, _ := settings["jetstream"].(map[string]any); jetStream["sync_interval"] != "always" {
			t.Errorf("%s does not sync each write: %v", file, jetStream)
		}
	}
}
