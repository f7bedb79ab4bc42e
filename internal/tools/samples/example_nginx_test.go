//go:build nginx

package samples_test

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"time"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/internal/testkit/foldtest/gen/lb/v1/lbv1fold"
)

// This file has the sample of Render in docs/guides/proxies.md. nginx_test.go runs it.

func renderRoutes(ctx context.Context, db *fold.DB[lbv1fold.EdgeTables], proxy *nginx) error {
	validHost := regexp.MustCompile(`^(\*\.)?[a-z0-9_-]+(\.[a-z0-9_-]+)*$`)
	return db.Render(ctx, func(ctx context.Context, tables lbv1fold.EdgeTables) error {
		var routes strings.Builder
		for route, err := range tables.Route.List(ctx, lbv1fold.RouteAll()) {
			if err != nil {
				return err
			}
			backend, ok, err := tables.Backend.Get(ctx, lbv1fold.BackendKey{Name: route.Value.GetBackend()})
			if err != nil {
				return err
			}
			suitsNginx := len(route.Key.Host) <= 253 && validHost.MatchString(route.Key.Host)
			if ok && suitsNginx { // if the backend arrives later, there is another call
				// The backslash keeps a host such as "include" from being a keyword.
				fmt.Fprintf(&routes, "%q %q;\n", `\`+route.Key.Host, backend.GetUrl())
			}
		}
		return proxy.load(ctx, "map $host $backend {\nhostnames;\n"+routes.String()+"}\n")
	}, lbv1fold.RouteDesc, lbv1fold.BackendDesc)
}

type nginx struct {
	mainFile, routesFile string        // nginx.conf, and the file that it includes
	versionURL           string        // answers with $routes_version
	spacing              time.Duration // the least time between reloads, such as 2 s

	loaded   string // the version that both the file and nginx have, or ""
	reloaded time.Time
}

// load returns nil once nginx serves conf.
func (n *nginx) load(ctx context.Context, conf string) error {
	version := fmt.Sprintf("%.16x", sha256.Sum256([]byte(conf)))
	if version == n.loaded {
		return nil
	}
	// Render coalesces the changes that arrive during this pause.
	if err := pause(ctx, n.spacing-time.Since(n.reloaded)); err != nil {
		return err
	}
	previous, err := os.ReadFile(n.routesFile)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	n.loaded = ""
	conf += fmt.Sprintf("map $host $routes_version { default %s; }\n", version)
	if err := n.write([]byte(conf)); err != nil {
		return err
	}
	if err := n.run(ctx, "-t"); err != nil {
		return errors.Join(err, n.write(previous)) // so that nginx can still restart
	}
	n.reloaded = time.Now()
	signalErr := n.run(ctx, "-s", "reload") // this only sends a signal, and fails while nginx is stopped
	if err := n.await(ctx, version); err != nil {
		return errors.Join(err, signalErr) // a timeout, which is no refusal
	}
	n.loaded = version
	return nil
}

// await polls until ten answers in a row have the version, since the old workers accept connections for a moment.
func (n *nginx) await(ctx context.Context, version string) error {
	// Real time: if nginx takes longer, Render calls the function again.
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	for inARow := 0; inARow < 10; inARow++ {
		got, err := n.version(ctx)
		if got != version {
			inARow = -1
		}
		if ended := pause(ctx, 25*time.Millisecond); ended != nil {
			return fmt.Errorf("nginx serves version %.32q, not %q: %w", got, version, errors.Join(err, ended))
		}
	}
	return nil
}

func (n *nginx) version(ctx context.Context) (string, error) {
	req, err := http.NewRequestWithContext(ctx, "GET", n.versionURL, nil)
	if err != nil {
		return "", err
	}
	req.Close = true // an open connection stays with its worker
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return "", err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	return string(body), err
}

func (n *nginx) run(ctx context.Context, args ...string) error {
	out, err := exec.CommandContext(ctx, "nginx", append(args, "-c", n.mainFile)...).CombinedOutput()
	if err != nil {
		return fmt.Errorf("nginx %s: %w: %s", args[0], err, out)
	}
	return nil
}

func (n *nginx) write(conf []byte) error {
	if err := os.WriteFile(n.routesFile+".new", conf, 0o644); err != nil {
		return err
	}
	return os.Rename(n.routesFile+".new", n.routesFile)
}

func pause(ctx context.Context, d time.Duration) error {
	select {
	case <-ctx.Done():
	case <-time.After(d):
	}
	return ctx.Err()
}
