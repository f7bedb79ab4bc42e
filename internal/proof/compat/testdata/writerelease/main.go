// Command writerelease writes a release's data.zip and report.txt into the folder that its argument names.
// fixture.sh runs it in that release.
package main

import (
	"archive/zip"
	"bytes"
	"context"
	"log"
	"net"
	"os"
	"path/filepath"
	"time"

	"github.com/nats-io/nats.go"
	"golang.org/x/net/idna"

	"github.com/typedfold/fold/client"
	"github.com/typedfold/fold/internal/proof/compat/testdata/program"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/runtime/store/pebblestore"
	"github.com/typedfold/fold/server"
)

func main() {
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Minute)
	defer cancel()

	out := testkit.Value(filepath.Abs(os.Args[1]))
	scratch := testkit.Value(os.MkdirTemp("", "compat"))
	defer os.RemoveAll(scratch)
	testkit.Check(os.Chdir(scratch)) // relative paths keep the folder's name out of the files

	serve(ctx, func(nc *nats.Conn, nova *client.Client) { program.Write(ctx, nc, nova, ".") })
	for _, dir := range []string{"edge", "bank"} {
		finishStore(ctx, dir)
	}

	testkit.Check(os.WriteFile("unicode-version", []byte(idna.UnicodeVersion), 0o644))

	refuseText(scratch, "the path of the working folder")
	refuseText(testkit.Value(os.Hostname())+":", "the name of this host")

	file := testkit.Value(os.Create(filepath.Join(out, "data.zip")))
	archive := zip.NewWriter(file)
	testkit.Check(archive.AddFS(os.DirFS(".")))
	testkit.Check(archive.Close())
	testkit.Check(file.Close())

	serve(ctx, func(nc *nats.Conn, nova *client.Client) {
		report := program.Read(ctx, nc, nova, ".", nil)
		testkit.Check(os.WriteFile(filepath.Join(out, "report.txt"), []byte(report), 0o644))
	})
}

// serve calls f while NATS and nova run on the folder "nats".
func serve(ctx context.Context, f func(*nats.Conn, *client.Client)) {
	ns := testkit.Value(natstest.Start(natstest.Options{StoreDir: "nats"}))
	nc := testkit.Value(ns.Connect())
	nova := testkit.Value(server.Open(ctx, server.Config{URL: ns.URL()}, server.Options{}))
	l := testkit.Value(net.Listen("tcp", "127.0.0.1:0"))
	go nova.Serve(l)

	f(nc, testkit.Value(client.New("http://"+l.Addr().String())))

	testkit.Check(nova.Shutdown(ctx))
	nc.Close()
	testkit.Check(ns.Shutdown())
}

// finishStore builds the row file, which a node does in the background. It removes the file that names the node's last
// consumer, since that has the host's name and the store's path.
func finishStore(ctx context.Context, dir string) {
	s := testkit.Value(pebblestore.Open(dir, pebblestore.Options{BallastBytes: -1}))
	testkit.Check(s.Settle(ctx))
	testkit.Check(s.Close())
	testkit.Check(os.RemoveAll(filepath.Join(dir, "consumer")))
}

func refuseText(text, what string) {
	err := filepath.WalkDir(".", func(path string, e os.DirEntry, err error) error {
		if err == nil && e.Type().IsRegular() && bytes.Contains(testkit.Value(os.ReadFile(path)), []byte(text)) {
			log.Panicf("%s has %s", path, what)
		}
		return err
	})
	testkit.Check(err)
}
