package main

import (
	"crypto/sha256"
	"crypto/tls"
	"fmt"
	"log/slog"
	"os"
	"sync"
)

// tlsFiles holds a server's TLS configuration, and loads it again when its files change.
type tlsFiles struct {
	cert, key, clientCA string
	log                 *slog.Logger

	mu      sync.Mutex
	config  *tls.Config
	loaded  string // the digest of the files that config is from
	failure string // the last error that was logged
}

// serverTLS returns a configuration that follows the files. clientCA may be empty.
func serverTLS(cert, key, clientCA string, log *slog.Logger) (*tls.Config, error) {
	f := &tlsFiles{cert: cert, key: key, clientCA: clientCA, log: log}
	if err := f.load(f.digest()); err != nil {
		return nil, err
	}
	return &tls.Config{GetConfigForClient: f.current, MinVersion: tls.VersionTLS12}, nil
}

// current returns the configuration for one handshake. It keeps the last good one while the files are unusable, as they are
// between the writes of a certificate and its key.
func (f *tlsFiles) current(*tls.ClientHelloInfo) (*tls.Config, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	digest := f.digest()
	if digest == f.loaded {
		f.failure = ""
		return f.config, nil
	}
	switch err := f.load(digest); {
	case err == nil:
		f.log.Info("nova: loaded the changed TLS files")
	case err.Error() != f.failure:
		f.failure = err.Error()
		f.log.Warn("nova: the changed TLS files are unusable; serving with the previous ones", "err", err)
	}
	return f.config, nil
}

// digest identifies the contents of the files. It is constant if one is a pipe, which can be read only once.
func (f *tlsFiles) digest() string {
	sum := sha256.New()
	for _, name := range []string{f.cert, f.key, f.clientCA} {
		if info, err := os.Stat(name); err == nil && !info.Mode().IsRegular() {
			return f.loaded
		}
		content, _ := os.ReadFile(name) // load reports the error
		sum.Write(content)
	}
	return string(sum.Sum(nil))
}

// load reads the files. The digest is taken first, so that a change in between causes another load.
func (f *tlsFiles) load(digest string) error {
	pair, err := keyPair(f.cert, f.key)
	if err != nil {
		return fmt.Errorf("--tls-cert: %w", err)
	}
	// net/http adds its protocols only to the configuration that it was given.
	config := &tls.Config{Certificates: []tls.Certificate{pair}, MinVersion: tls.VersionTLS12, NextProtos: []string{"h2", "http/1.1"}}
	if f.clientCA != "" {
		if config.ClientCAs, err = authorities(f.clientCA); err != nil {
			return fmt.Errorf("--tls-client-ca: %w", err)
		}
		config.ClientAuth = tls.RequireAndVerifyClientCert
	}
	f.config, f.loaded, f.failure = config, digest, ""
	return nil
}
