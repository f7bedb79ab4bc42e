//go:build unix

package drill

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"os"
	"os/signal"
	"syscall"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/typedfold/fold/examples/routes/gen/routes/v1/routesv1fold"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/foldhttp"
	"github.com/typedfold/fold/runtime/natskv"
	"github.com/typedfold/fold/runtime/store/pebblestore"
)

// router is the process under test. It has the table and the options of examples/routes, and a hook and a disk that can fail.
// It prints its address, and runs until SIGTERM or the end of its input.
func router() error {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	go func() { _, _ = io.Copy(io.Discard, os.Stdin); stop() }()
	if os.Getenv("DRILL_NODE") != "" {
		return fleetRouter(ctx)
	}
	log := slog.New(slog.NewTextHandler(os.Stderr, nil))
	conn, err := natskv.Connect(ctx, natskv.ConnectOptions{URL: os.Getenv("NATS_URL"), Background: true})
	if err != nil {
		return err
	}
	js, err := conn.JetStream()
	if err != nil {
		return err
	}
	bucket, err := natskv.Lazy(js, "edge", natskv.BucketConfig{})
	if err != nil {
		return err
	}
	s, err := pebblestore.Open(os.Getenv("STORE"), pebblestore.Options{FS: quotaFS{vfs.Default}, BallastBytes: -1})
	if err != nil {
		return err
	}
	b := runtime.NewBuilder(bucket, s, runtime.Options{Logger: log, KeepRetrying: true})
	routes, err := routesv1fold.RegisterRoute(b, runtime.Resident(), routesv1fold.WithRouteHooks(hooks{}))
	if err != nil {
		return err
	}
	f, err := b.Start(ctx)
	if err != nil {
		return err
	}
	mux := http.NewServeMux()
	mux.Handle("/", foldhttp.Handler(f))
	mux.HandleFunc("/origin/{domain}", func(w http.ResponseWriter, r *http.Request) {
		route, _ := routes.Peek(routesv1fold.RouteKey{Tenant: "acme", Domain: r.PathValue("domain")})
		fmt.Fprint(w, route.GetOrigin())
	})
	return errors.Join(serve(ctx, mux), f.Close())
}

// serve prints the address at which it serves h, until ctx ends.
func serve(ctx context.Context, h http.Handler) error {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err == nil {
		fmt.Println(l.Addr())
		go func() { _ = http.Serve(l, h) }()
		<-ctx.Done()
	}
	return err
}

// Files in the router's working directory that cause faults.
const (
	hangFile   = "hang"   // the next hook removes it and never returns
	fillerFile = "filler" // takes up the whole quota
	quota      = 64 << 30
)

type hooks struct {
	routesv1fold.UnimplementedRouteHooks
}

func (hooks) ApplyRoute(context.Context, []routesv1fold.RouteEvent) error {
	if os.Remove(hangFile) == nil {
		select {}
	}
	return nil
}

type quotaFS struct{ vfs.FS }

func (quotaFS) GetDiskUsage(string) (vfs.DiskUsage, error) {
	u := vfs.DiskUsage{TotalBytes: quota}
	if _, err := os.Stat(fillerFile); err == nil {
		u.UsedBytes = quota
	}
	u.AvailBytes = quota - u.UsedBytes
	return u, nil
}

// systemctl passes its arguments to the test.
func systemctl() error {
	r, err := http.PostForm(os.Getenv("DRILL_SUPERVISOR"), map[string][]string{"arg": os.Args[1:]})
	if err != nil {
		return err
	}
	defer r.Body.Close()
	text, _ := io.ReadAll(r.Body)
	if r.StatusCode != http.StatusOK {
		return errors.New(string(text))
	}
	return nil
}
