// Package sandbox gives an Example what a real program gets from its surroundings.
package sandbox

import (
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"os"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/testkit/natstest"
)

// Start starts a NATS server with the named buckets. It returns a context that bounds the Example, a connection, and an empty
// directory. stop removes them all. Start panics on an error, since an Example has no other way to fail.
func Start(buckets ...string) (ctx context.Context, nc *nats.Conn, dir string, stop func()) {
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Minute)
	server := must(natstest.Start(natstest.Options{}))
	nc = must(server.Connect(nats.MaxReconnects(-1)))
	for _, name := range buckets {
		must(must(jetstream.New(nc)).CreateKeyValue(ctx, jetstream.KeyValueConfig{Bucket: name}))
	}
	dir = must(os.MkdirTemp("", "fold-example-*"))
	return ctx, nc, dir, func() {
		cancel()
		nc.Close()
		_ = server.Shutdown() // the Example has its result by now
		_ = os.RemoveAll(dir)
	}
}

// Certificate returns a self-signed certificate for host that lasts 90 days, and its key.
func Certificate(host string) (certPEM, keyPEM []byte) {
	key := ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize))
	template := &x509.Certificate{DNSNames: []string{host}, NotBefore: time.Now(), NotAfter: time.Now().AddDate(0, 0, 90)}
	cert := must(x509.CreateCertificate(rand.Reader, template, template, key.Public(), key))
	return pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: cert}),
		pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: must(x509.MarshalPKCS8PrivateKey(key))})
}

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}
