package main

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"strings"
	"unicode"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nkeys"

	"github.com/typedfold/fold/internal/nova/textin"
)

// bearerToken returns the token in file or, without a file, the one from the environment.
func bearerToken(file, fromEnv string) (string, error) {
	token, source := strings.TrimRight(strings.TrimPrefix(fromEnv, textin.BOM), " \t\r\n"), "NOVA_TOKEN"
	if file != "" {
		b, err := textin.ReadFile(file)
		if err != nil {
			return "", usageError("", "--token-file: %w", err)
		}
		if token, source = strings.TrimSpace(string(b)), "--token-file: "+file; token == "" {
			return "", usageError("", "%s is empty", source)
		}
	}
	if strings.ContainsFunc(token, unicode.IsControl) {
		return "", usageError("it must hold the token and nothing else", "%s has several lines or a control character", source)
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

// natsAuthorities is nats.RootCAs for a file in any form that readPEM accepts.
func natsAuthorities(file string) nats.Option {
	return nats.ClientTLSConfig(nil, func() (*x509.CertPool, error) { return authorities(file) })
}

// natsCredentials is nats.UserCredentials for a file in any form that readArmored accepts. The file is read at each connect, so
// it can be rotated.
func natsCredentials(file string) nats.Option {
	return nats.UserJWT(func() (string, error) {
		b, err := readArmored(file)
		if err != nil {
			return "", err
		}
		return nkeys.ParseDecoratedJWT(b)
	}, func(nonce []byte) ([]byte, error) {
		b, err := readArmored(file)
		if err != nil {
			return nil, err
		}
		key, err := nkeys.ParseDecoratedNKey(b)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", file, err)
		}
		defer key.Wipe()
		return key.Sign(nonce)
	})
}
