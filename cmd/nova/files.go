package main

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"os"
	"strings"
	"unicode"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nkeys"

	"github.com/typedfold/fold/internal/cli"
	"github.com/typedfold/fold/internal/sys/textin"
)

// bearerToken returns the token in file or, without a file, the one from the environment.
func bearerToken(file, fromEnv string) (string, error) {
	token, source := strings.TrimRight(strings.TrimPrefix(fromEnv, textin.BOM), " \t\r\n"), "NOVA_TOKEN"
	if file != "" {
		b, err := textin.ReadFile(file)
		if err != nil {
			if failed, ok := errors.AsType[*os.PathError](err); ok { // the path may be the token itself
				err = failed.Err
			}
			return "", cli.Usage("give the path of a file, or put the token in NOVA_TOKEN", "--token-file: %w", err)
		}
		if token, source = strings.TrimSpace(string(b)), "--token-file: "+file; token == "" {
			return "", cli.Usage("", "%s is empty", source)
		}
	}
	if strings.ContainsFunc(token, unicode.IsControl) {
		return "", cli.Usage("it must hold the token and nothing else", "%s has several lines or a control character", source)
	}
	return token, nil
}

// readArmored reads a PEM or .creds file. It removes the indentation and byte order marks that pasting and concatenating leave,
// because the parsers silently skip such blocks.
func readArmored(file string) ([]byte, error) {
	b, err := textin.ReadFile(file)
	var clean []byte
	for line := range bytes.FieldsFuncSeq(b, func(c rune) bool { return c == '\n' || c == '\r' || c == '\ufeff' }) {
		clean = append(append(clean, bytes.TrimSpace(line)...), '\n')
	}
	return clean, err
}

// readPEM reads a PEM file, and returns an error if a block of it is damaged.
func readPEM(file string) ([]byte, error) {
	b, err := readArmored(file)
	if err != nil {
		return nil, err
	}
	whole := 0
	for block, rest := pem.Decode(b); block != nil; block, rest = pem.Decode(rest) {
		whole++
	}
	if all := bytes.Count(append([]byte("\n"), b...), []byte("\n-----BEGIN ")); whole < all {
		return nil, fmt.Errorf("%s: %d of %d PEM blocks are damaged", file, all-whole, all)
	}
	return b, nil
}

func authorities(file string) (*x509.CertPool, error) {
	b, err := readPEM(file)
	if err != nil {
		return nil, err
	}
	pool := x509.NewCertPool()
	if !pool.AppendCertsFromPEM(b) {
		return nil, fmt.Errorf("%s has no PEM certificate", file)
	}
	return pool, nil
}

func keyPair(certFile, keyFile string) (tls.Certificate, error) {
	cert, err := readPEM(certFile)
	if err != nil {
		return tls.Certificate{}, err
	}
	key, err := readPEM(keyFile)
	if err != nil {
		return tls.Certificate{}, err
	}
	pair, err := tls.X509KeyPair(cert, key)
	if err != nil && bytes.Contains(key, []byte("ENCRYPTED")) {
		err = fmt.Errorf("%s is encrypted; a key without a passphrase is needed", keyFile)
	}
	return pair, err
}

// The options below replace those of nats.go, for files in any form that readArmored accepts. They too read their files at
// each connect, so that the files can be rotated.

// natsTLS sets the authorities, the client certificate, or both.
func natsTLS(caFile, certFile, keyFile string) nats.Option {
	var roots nats.RootCAsHandler
	var cert nats.TLSCertHandler
	if caFile != "" {
		roots = func() (*x509.CertPool, error) { return authorities(caFile) }
	}
	if certFile != "" {
		cert = func() (tls.Certificate, error) { return keyPair(certFile, keyFile) }
	}
	return nats.ClientTLSConfig(cert, roots)
}

// natsCredentials logs in with a .creds file. Like nats.go, it expands variables and ~ in the path.
func natsCredentials(file string) nats.Option {
	file = os.ExpandEnv(file)
	if home, err := os.UserHomeDir(); err == nil && strings.HasPrefix(file, "~") {
		file = home + "/" + file[1:]
	}
	return nats.UserJWT(func() (string, error) {
		b, err := readArmored(file)
		if err != nil {
			return "", err
		}
		return nkeys.ParseDecoratedJWT(b)
	}, signer(file))
}

// natsNkey logs in with a seed file.
func natsNkey(file string) (nats.Option, error) {
	key, err := readSeed(file)
	if err != nil {
		return nil, err
	}
	defer key.Wipe()
	public, err := key.PublicKey()
	return nats.Nkey(public, signer(file)), err
}

func signer(file string) nats.SignatureHandler {
	return func(nonce []byte) ([]byte, error) {
		key, err := readSeed(file)
		if err != nil {
			return nil, err
		}
		defer key.Wipe()
		return key.Sign(nonce)
	}
}

func readSeed(file string) (nkeys.KeyPair, error) {
	b, err := readArmored(file)
	if err != nil {
		return nil, err
	}
	key, err := nkeys.ParseDecoratedUserNKey(b)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", file, err)
	}
	return key, nil
}
