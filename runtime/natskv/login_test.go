package natskv_test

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
	"sync/atomic"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nkeys"

	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/runtime/natskv"
)

// hangsUp returns the address of a listener that closes every connection.
func hangsUp(t *testing.T) string {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	wantErr(t, err, nil)
	t.Cleanup(func() { _ = l.Close() })
	go func() {
		for c, err := l.Accept(); err == nil; c, err = l.Accept() {
			_ = c.Close()
		}
	}()
	return l.Addr().String()
}

func TestRefusedLoginIsTriedAgain(t *testing.T) {
	t.Parallel()
	s := natstest.New(t, natstest.Options{Token: "right"})
	var tries atomic.Int32
	js := jetStreamOf(t, natskv.ConnectOptions{URL: s.URL(), Background: true, Extra: []nats.Option{nats.TokenHandler(func() string {
		if tries.Add(1) <= 4 {
			return "wrong"
		}
		return "right"
	})}})
	testkit.Eventually(t, "the login is accepted", js.Conn().IsConnected)
}

func TestCertificateAndNKey(t *testing.T) {
	file := func(data []byte) string {
		path := filepath.Join(t.TempDir(), "file")
		wantErr(t, os.WriteFile(path, data, 0o600), nil)
		return path
	}
	public, private, err := ed25519.GenerateKey(nil)
	wantErr(t, err, nil)
	self := &x509.Certificate{NotAfter: time.Now().Add(time.Hour), IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)}}
	der, err := x509.CreateCertificate(rand.Reader, self, self, public, private)
	wantErr(t, err, nil)
	cert := file(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}))
	der, err = x509.MarshalPKCS8PrivateKey(private)
	wantErr(t, err, nil)
	key := file(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der}))
	user, err := nkeys.CreateUser()
	wantErr(t, err, nil)
	name, err := user.PublicKey()
	wantErr(t, err, nil)
	seed, err := user.Seed()
	wantErr(t, err, nil)
	p := natstest.NewProcess(t, natstest.Newest, fmt.Sprintf(
		"tls { cert_file: %q, key_file: %q, ca_file: %q, verify: true, handshake_first: true, timeout: 30 }\nauthorization { timeout: 30, users: [{nkey: %s}] }",
		cert, key, cert, name))

	o := natskv.ConnectOptions{URL: p.URL(), CertFile: cert, KeyFile: key, CAFile: cert, TLSFirst: true, NKeyFile: file(fmt.Appendf(nil, "\r\n%s\r\n", seed))}
	rigOn(t, o, natskv.BucketConfig{}).put(t, "k", "v")
	for cause, path := range map[string]string{
		"byte order mark": file(append([]byte("\xef\xbb\xbf"), seed...)), "UTF-16": file([]byte("\xff\xfeS\x00U\x00")), "path": string(seed),
	} {
		o.NKeyFile = path
		if _, err := natskv.Connect(testkit.Context(t), o); err == nil || !strings.Contains(err.Error(), cause) || strings.Contains(err.Error(), string(seed)) {
			t.Errorf("%s: %v", cause, err)
		}
	}
}
