// Package nova defines what the client and server of streams share: addresses, records, limits and errors.
package nova

import (
	"errors"
	"fmt"
	"net/netip"
	"net/url"
	"slices"
	"strings"
	"unicode/utf8"
)

// MaxFrameBytes bounds a stored frame, whatever max_payload allows. It has room for the largest batch.
const MaxFrameBytes = MaxBatchBytes + MaxBatchBytes/8

// Limits of the API. MaxBatchBytes applies to the result of BatchBytes.
const (
	MaxTokenBytes   = 36
	MaxBatchRecords = 1000
	MaxBatchBytes   = 1 << 20
	MaxNameBytes    = 64
)

// ErrInvalid matches every validation error of this package.
var ErrInvalid = errors.New("invalid argument")

// Addr names a stream.
type Addr struct{ Namespace, Stream string }

const scheme = "nova://"

// ParseAddr parses nova://<namespace>/<stream>.
func ParseAddr(s string) (Addr, error) {
	rest, ok := strings.CutPrefix(s, scheme)
	if !ok {
		return Addr{}, fmt.Errorf("%w: address %q does not begin with %s", ErrInvalid, s, scheme)
	}
	namespace, stream, ok := strings.Cut(rest, "/")
	if !ok {
		return Addr{}, fmt.Errorf("%w: address %q names no stream; write nova://<namespace>/<stream>", ErrInvalid, s)
	}
	a := Addr{Namespace: namespace, Stream: stream}
	if err := a.Validate(); err != nil {
		return Addr{}, fmt.Errorf("address %q: %w", s, err)
	}
	return a, nil
}

// String returns nova://<namespace>/<stream>.
func (a Addr) String() string { return scheme + a.Namespace + "/" + a.Stream }

// Validate returns an error if either name is invalid.
func (a Addr) Validate() error {
	if err := CheckName("namespace", a.Namespace); err != nil {
		return err
	}
	return CheckName("stream", a.Stream)
}

// CheckName checks the name of a namespace or a stream: 1 to 64 characters of A-Z a-z 0-9 - and _.
func CheckName(what, name string) error {
	if name == "" || len(name) > MaxNameBytes {
		return fmt.Errorf("%w: a %s name must have 1 to %d characters, not %d", ErrInvalid, what, MaxNameBytes, len(name))
	}
	for _, c := range []byte(name) {
		switch {
		case c >= 'a' && c <= 'z', c >= 'A' && c <= 'Z', c >= '0' && c <= '9', c == '-', c == '_':
		default:
			return fmt.Errorf("%w: %s %q has %q; allowed are A-Z a-z 0-9 - _", ErrInvalid, what, name, c)
		}
	}
	return nil
}

// CheckToken checks that a fencing token is at most 36 bytes of UTF-8. The empty token means none.
func CheckToken(token string) error {
	switch {
	case len(token) > MaxTokenBytes:
		return fmt.Errorf("%w: the fencing token has %d bytes, at most %d are allowed", ErrInvalid, len(token), MaxTokenBytes)
	case !utf8.ValidString(token):
		return fmt.Errorf("%w: the fencing token is not UTF-8", ErrInvalid)
	}
	return nil
}

// TrustedHost reports whether a Host header is safe from DNS rebinding: it is empty, an IP address, localhost or one of
// names. Ports and case are ignored.
func TrustedHost(host string, names []string) bool {
	host = hostname(host)
	if _, err := netip.ParseAddr(host); err == nil {
		return true
	}
	return host == "" || host == "localhost" || strings.HasSuffix(host, ".localhost") ||
		slices.ContainsFunc(names, func(name string) bool { return hostname(name) == host })
}

func hostname(host string) string {
	return strings.ToLower(strings.TrimSuffix((&url.URL{Host: host}).Hostname(), "."))
}
