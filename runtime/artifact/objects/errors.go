package objects

import (
	"errors"
	"fmt"
	"net/url"
	"regexp"
	"strings"
)

var (
	// ErrNotFound means that the object or pointer does not exist.
	ErrNotFound = errors.New("not found")
	// ErrConflict means that the pointer did not match the expected token. The value is not in place.
	ErrConflict = errors.New("another pointer stands there")
	// ErrUnsupported means that the store lacks conditional writes or does not enforce them.
	ErrUnsupported = errors.New("no atomic conditional write")
	// ErrNotImplemented means that the service answered 501 to a request without a condition.
	ErrNotImplemented = errors.New("the service does not implement the request")
	// ErrUnavailable means that there was no conclusive response. A write may have happened, or may
	// still happen.
	ErrUnavailable = errors.New("store unavailable")
	// ErrNoBucket means that the bucket or container does not exist.
	ErrNoBucket = errors.New("no such bucket")
	// ErrDenied means that the credentials are invalid or lack permission.
	ErrDenied = errors.New("access denied")
	// ErrBadKey means that CheckKey rejects the key.
	ErrBadKey = errors.New("bad key")
	// ErrTooLarge means that a pointer exceeds Options.MaxPointer.
	ErrTooLarge = errors.New("pointer too large")
	// ErrOrder means that a listing was not in key order, so it may be incomplete.
	ErrOrder = errors.New("listed out of order")
	// ErrChanged means that an object was replaced during a read. Read it again from the start.
	ErrChanged = errors.New("replaced while it was read")
	// ErrNoRanges means that the store does not support range reads.
	ErrNoRanges = errors.New("no ranges of objects")
	// ErrClosed is returned by calls after Close.
	ErrClosed = errors.New("store is closed")
)

// Error records a failed operation and its key. It wraps one of this package's sentinels, a context
// error, or a reader's error. Its text redacts the user and query values of URLs. The wrapped SDK
// errors are not redacted, so print the Error itself.
type Error struct {
	Op    string
	Store string // the store's name, without credentials
	Key   string // the key or prefix
	Err   error
}

func (e *Error) Error() string {
	return fmt.Sprintf("objects: %s %q in %s: %s", e.Op, e.Key, e.Store, redact(e.Err.Error()))
}

func (e *Error) Unwrap() error { return e.Err }

// Hint returns advice for the operator, or "" if there is none.
func (e *Error) Hint() string {
	var cause interface{ Hint() string }
	switch {
	case errors.As(e.Err, &cause):
		return cause.Hint()
	case errors.Is(e.Err, ErrNotImplemented):
		return "check the endpoint, and remove parameters of the URL that the service lacks, such as those for encryption"
	case errors.Is(e.Err, ErrUnsupported):
		return "publish to a store with conditional writes (S3, GCS, Azure, a local directory), or allow the non-atomic fallback if only one process publishes"
	case errors.Is(e.Err, ErrNoBucket):
		return "create the bucket in the object store, or correct its name in the store's URL"
	case errors.Is(e.Err, ErrDenied):
		return "check the credentials, and that they may read, write, list and delete under the prefix"
	case errors.Is(e.Err, ErrUnavailable):
		return "check the store's address and that it is up; the next round tries again"
	}
	return ""
}

var urls = regexp.MustCompile(`[A-Za-z][A-Za-z0-9+.-]*://[^\s"'<>]+`)

func redact(text string) string { return urls.ReplaceAllStringFunc(text, RedactURL) }

// plain lists the URL parameters whose values are not secret.
var plain = map[string]bool{
	"region": true, "prefix": true, "use_path_style": true, "anonymous": true, "protocol": true, "localemu": true,
	"domain": true, "profile": true, "endpoint": true, "x-id": true,
	"request_checksum_calculation": true, "response_checksum_validation": true,
}

// RedactURL returns the URL without its user, fragment and query values, except for values known
// not to be secret.
func RedactURL(raw string) string {
	u, err := url.Parse(raw)
	if err != nil {
		scheme, _, _ := strings.Cut(raw, ":")
		return scheme + "://***"
	}
	shown := url.URL{Scheme: u.Scheme, Host: u.Host, Path: u.Path}
	if u.Opaque != "" {
		return raw[:len(u.Scheme)] + ":***"
	}
	text := shown.String()
	if u.User != nil {
		text = strings.Replace(text, "://", "://***@", 1)
	}
	sign := "?"
	for pair := range strings.SplitSeq(u.RawQuery, "&") {
		if pair == "" {
			continue
		}
		name, value, _ := strings.Cut(pair, "=")
		decoded, err := url.QueryUnescape(value)
		switch {
		case err != nil || !plain[name] || strings.Contains(value, ";"): // another parameter may follow a semicolon
			value = "***"
		case strings.Contains(decoded, "://"):
			value = RedactURL(decoded)
		}
		text += sign + name + "=" + value
		sign = "&"
	}
	return text
}
