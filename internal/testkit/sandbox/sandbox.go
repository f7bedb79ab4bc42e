// Package sandbox gives an Example what a real program gets from its surroundings.
package sandbox

import (
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"io"
	"log"
	"log/slog"
	"os"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
)

// Start starts a NATS server with the named buckets. It returns a context that bounds the Example, a connection, and an empty
// directory. stop removes them all. Start panics on an error, since an Example has no other way to fail.
//
// Until stop, the output of slog.Default is held back. It is printed only before a line of package log, as of log.Fatal.
func Start(buckets ...string) (ctx context.Context, nc *nats.Conn, dir string, stop func()) {
	ctx, cancel := context.WithTimeout(context.Background(), testkit.Patience)
	restoreLog := holdLog()
	server := testkit.Value(natstest.Start(natstest.Options{}))
	nc = testkit.Value(server.Connect(nats.MaxReconnects(-1)))
	for _, name := range buckets {
		testkit.Value(testkit.Value(jetstream.New(nc)).CreateKeyValue(ctx, jetstream.KeyValueConfig{Bucket: name}))
	}
	dir = testkit.Value(os.MkdirTemp("", "fold-example-*"))
	return ctx, nc, dir, func() {
		cancel()
		nc.Close()
		_ = server.Shutdown() // the Example has its result by now
		_ = os.RemoveAll(dir)
		restoreLog()
	}
}

// holdLog makes the default logger write to memory, until restore is called.
func holdLog() (restore func()) {
	logger, out, flags := slog.Default(), log.Writer(), log.Flags()
	held := new(testkit.Log)
	slog.SetDefault(slog.New(slog.NewTextHandler(held, nil))) // also redirects package log, and clears its flags
	log.SetOutput(afterHeld{held, out})
	return func() {
		slog.SetDefault(logger)
		log.SetOutput(out)
		log.SetFlags(flags)
	}
}

// afterHeld writes the held log before each line.
type afterHeld struct {
	held *testkit.Log
	out  io.Writer
}

func (w afterHeld) Write(line []byte) (int, error) {
	if _, err := io.WriteString(w.out, w.held.String()); err != nil {
		return 0, err
	}
	return w.out.Write(line)
}

// Await returns once ok returns true. It panics if ctx ends first.
func Await(ctx context.Context, ok func() bool) { testkit.Check(testkit.Poll(ctx, ok)) }

// Certificate returns a self-signed certificate for host that lasts 90 days, and its key.
func Certificate(host string) (certPEM, keyPEM []byte) {
	key := ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize))
	template := &x509.Certificate{DNSNames: []string{host}, NotBefore: time.Now(), NotAfter: time.Now().AddDate(0, 0, 90)}
	cert := testkit.Value(x509.CreateCertificate(rand.Reader, template, template, key.Public(), key))
	return pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: cert}),
		pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: testkit.Value(x509.MarshalPKCS8PrivateKey(key))})
}
