//go:build nginx

package samples_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/internal/testkit"
	lbv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/lb/v1"
	"github.com/typedfold/fold/internal/testkit/foldtest/gen/lb/v1/lbv1fold"
	"github.com/typedfold/fold/internal/testkit/sandbox"
)

// nginxConf answers with a host's backend, and contacts none.
const nginxConf = `daemon off;
worker_processes 2;
pid DIR/pid;
error_log stderr notice;
events {}
http {
	access_log off;
	client_body_temp_path DIR/tmp; proxy_temp_path DIR/tmp; fastcgi_temp_path DIR/tmp;
	uwsgi_temp_path DIR/tmp; scgi_temp_path DIR/tmp;
	map_hash_bucket_size 512;
	include DIR/routes.conf;
	server {
		listen ADDRESS;
		location = /version { return 200 $routes_version; }
		location / { return 200 $backend; }
	}
}
`

type testNginx struct {
	*nginx
	master *os.Process
}

func routesTo(backend string) string {
	return fmt.Sprintf("map $host $backend { default %q; }\n", backend)
}

// startNginx starts an nginx that inherits its listener, so that no other process can take the port.
func startNginx(t *testing.T) testNginx {
	l := testkit.Value(net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)}))
	defer l.Close()
	socket := testkit.Value(l.File())
	defer socket.Close()
	dir, address := t.TempDir(), l.Addr().String()
	n := &nginx{mainFile: filepath.Join(dir, "nginx.conf"), routesFile: filepath.Join(dir, "routes.conf")}
	n.versionURL = "http://" + address + "/version"
	conf := strings.NewReplacer("DIR", dir, "ADDRESS", address).Replace(nginxConf)
	testkit.Must(t, os.WriteFile(n.mainFile, []byte(conf), 0o644))
	testkit.Must(t, n.write([]byte(routesTo("none")+"map $host $routes_version { default first; }")))

	cmd, log := exec.Command("nginx", "-c", n.mainFile), testkit.NewLog(t, "nginx")
	cmd.Env, cmd.ExtraFiles, cmd.Stderr = []string{"NGINX=3;"}, []*os.File{socket}, log
	testkit.Must(t, cmd.Start())
	testkit.Must(t, syscall.SetNonblock(int(socket.Fd()), true)) // Start has made it blocking
	t.Cleanup(func() {
		_ = cmd.Process.Signal(syscall.SIGCONT)
		_ = cmd.Process.Signal(syscall.SIGTERM)
		_ = cmd.Wait()
	})
	if got, err := n.version(testkit.Context(t)); got != "first" {
		t.Fatalf("nginx serves version %q (%v), want first", got, err)
	}
	return testNginx{n, cmd.Process}
}

func (n testNginx) backendOf(t *testing.T, host string) string {
	url := strings.TrimSuffix(n.versionURL, "version")
	req := testkit.Value(http.NewRequestWithContext(testkit.Context(t), "GET", url, nil))
	req.Host, req.Close = host, true
	resp, err := http.DefaultClient.Do(req)
	testkit.Must(t, err)
	defer resp.Body.Close()
	return string(testkit.Value(io.ReadAll(resp.Body)))
}

func TestNginxServesAConfigOnceItIsLoaded(t *testing.T) {
	n := startNginx(t)
	for _, want := range []string{"a", "b", "a", "c"} {
		testkit.Must(t, n.load(testkit.Context(t), routesTo(want)))
		for range 20 {
			if got := n.backendOf(t, "shop"); got != want {
				t.Fatalf("nginx serves %q, want %q", got, want)
			}
		}
	}
}

func TestNginxKeepsAFileThatItCanStartWith(t *testing.T) {
	n, ctx := startNginx(t), testkit.Context(t)
	if err := n.load(ctx, routesTo("$typo")); err == nil || !strings.Contains(err.Error(), `unknown "typo" variable`) {
		t.Errorf("load returns %v, want nginx's error", err)
	}
	testkit.Must(t, n.run(ctx, "-t"))
}

func TestNginxThatOnlyGetsTheSignalHasNotLoaded(t *testing.T) {
	n := startNginx(t)
	testkit.Must(t, n.master.Signal(syscall.SIGSTOP))
	// Real time: a stopped master never loads the config.
	if err := n.load(testkit.Within(t, 2*time.Second), routesTo("a")); !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("load returns %v while nginx serves %q, want a timeout", err, n.backendOf(t, "shop"))
	}
	testkit.Must(t, n.master.Signal(syscall.SIGCONT))
	testkit.Must(t, n.load(testkit.Context(t), routesTo("a")))
}

func TestNginxReloadsAreSpaced(t *testing.T) {
	n := startNginx(t)
	n.spacing = time.Hour
	for range 2 { // neither the first load nor an unchanged config waits
		testkit.Must(t, n.load(testkit.Context(t), routesTo("a")))
	}
	// Real time: the spacing outlasts any machine.
	err := n.load(testkit.Within(t, 2*time.Second), routesTo("b"))
	if got := n.backendOf(t, "shop"); err == nil || got != "a" {
		t.Errorf("load returns %v and nginx serves %q, want it to wait with a", err, got)
	}
}

func TestNginxFollowsABusyTable(t *testing.T) {
	n := startNginx(t)
	n.spacing = time.Second
	ctx, nc, dir, stop := sandbox.Start("edge")
	defer stop()
	db := testkit.Value(fold.Open(ctx, nc, dir, lbv1fold.Edge))
	defer db.Close()
	ctx, cancel := context.WithCancel(ctx)
	done := make(chan error, 1)
	go func() { done <- renderRoutes(ctx, db, n.nginx) }()
	defer func() { _ = testkit.Receive(t, "the end of Render", done) }()
	defer cancel()

	longest := strings.Repeat(strings.Repeat("a", 61)+".", 4) + "12345"
	hosts := []string{"shop.example", "include", "default", "hostnames", longest, "*.wild.example"}
	refused := []string{"a*b.example", "a..b", ".shop.example", "SHOP.example", strings.Repeat("a", 600)}
	for _, host := range append(refused, hosts...) {
		testkit.Value(db.Tables.Route.Put(ctx, &lbv1.Route{Host: host, Backend: "web"}))
	}
	for i := range 100 {
		testkit.Value(db.Tables.Backend.Put(ctx, &lbv1.Backend{Name: "web", Url: fmt.Sprint("web-", i)}))
	}
	for _, host := range hosts {
		host = strings.Replace(host, "*", "any", 1)
		testkit.Eventually(t, "the last backend for "+host, func() bool { return n.backendOf(t, host) == "web-99" })
	}
	if got := n.backendOf(t, "other"); got == "web-99" {
		t.Errorf("a host without a route has the backend %q", got)
	}
}
