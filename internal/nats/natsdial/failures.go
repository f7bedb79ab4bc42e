package natsdial

import (
	"crypto/x509"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"slices"
	"strings"
	"sync"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nkeys"
)

// maxFailures is how many addresses an error names.
const maxFailures = 5

// Failure returns the last error of each address that nc has tried since it was last connected. It returns nil if there is none,
// or if [Connect] did not make nc. It does not wait for nc's mutex.
func Failure(nc *nats.Conn) error {
	if l, ok := nc.Opts.CustomDialer.(*link); ok {
		return l.failures.err()
	}
	return nil
}

// WhyDown describes a connection that is down, with its servers' addresses and no credentials. Unless [Connect] made nc,
// only the error of a handshake is known, since nats.go keeps no other.
func WhyDown(nc *nats.Conn) string {
	status := Status(nc)
	isBlocked := status == nats.CONNECTING
	if isBlocked {
		status = nats.RECONNECTING
	}
	if err := Failure(nc); err != nil {
		return fmt.Sprintf("%v: %v", status, err)
	}
	if isBlocked {
		return status.String()
	}
	servers := nc.Servers()
	slices.Sort(servers)
	text := fmt.Sprintf("%v (%s)", status, strings.Join(servers, ", "))
	if err := nc.LastError(); err != nil {
		if nc.IsReconnecting() { // otherwise the error may be from after the handshake
			err = ExplainLogin(err)
		}
		text += ": " + err.Error()
	}
	return text
}

// LoginRefused reports whether nc is down because its credentials or its TLS settings don't fit a server that is up,
// or because that server can't check them.
// A server's expired certificate does not count. That is an outage, which no setting of the client can mend.
func LoginRefused(nc *nats.Conn) bool {
	err := Failure(nc)
	if err == nil && Status(nc) != nats.CONNECTING {
		err = nc.LastError()
	}
	return errors.Is(err, nats.ErrAuthorization) || isLoginTooLong(err) || isLoginStalled(err) || isTLSMismatch(err)
}

// isLoginStalled reports whether a server sent its first PING, 2 s after the login, before it had decided on that.
// nats.go gives up then, so it never sees the refusal of a server with a longer timeout.
func isLoginStalled(err error) bool {
	return err != nil && strings.Contains(err.Error(), "expected 'PONG', got 'PING'")
}

// isLoginTooLong goes by the text, since nats.go has no type for that error.
func isLoginTooLong(err error) bool {
	return err != nil && strings.Contains(strings.ToLower(err.Error()), "maximum control line exceeded")
}

func isTLSMismatch(err error) bool {
	if err == nil {
		return false
	}
	_, alert, _ := strings.Cut(err.Error(), "remote error: tls: ") // crypto/tls does not export the alert's type
	return strings.Contains(alert, "certificate") || errors.Is(err, nats.ErrSecureConnWanted) ||
		errors.As(err, new(x509.UnknownAuthorityError)) || errors.As(err, new(x509.HostnameError))
}

// dialError marks the error of an attempt that got no socket, and so had no handshake.
type dialError struct{ error }

func (e dialError) Unwrap() error { return e.error }

type failure struct {
	address string
	err     error
}

// failures records why the attempts of one outage have failed.
type failures struct {
	mu   sync.Mutex
	last []failure // one for each address, the oldest first
	// shaking holds the addresses of handshakes without a result. nats.go reports their errors later and in order, but
	// without an address.
	shaking []string
}

// dialed records the result of a dial.
func (f *failures) dialed(address string, err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if err == nil {
		f.shaking = append(f.shaking, address)
	} else {
		f.add(address, err)
	}
}

// handshakeFailed records the result of the oldest handshake that has none.
func (f *failures) handshakeFailed(err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if len(f.shaking) > 0 {
		f.add(f.shaking[0], err)
		f.shaking = f.shaking[1:]
	}
}

func (f *failures) add(address string, err error) {
	if errors.Is(err, errSkipped) {
		return
	}
	if op, ok := err.(*net.OpError); ok && op.Addr != nil && op.Addr.String() == address { // its text repeats the address
		err = op.Err
	}
	f.last = slices.DeleteFunc(f.last, func(old failure) bool { return old.address == address })
	f.last = append(f.last, failure{address, err})
	if len(f.last) > maxFailures {
		f.last = f.last[1:]
	}
}

// connected ends the outage.
func (f *failures) connected() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.last, f.shaking = nil, nil
}

// err returns the failures in one line, or nil. They are sorted, so that the text stays the same from round to round.
func (f *failures) err() (all error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	byAddress := func(a, b failure) int { return strings.Compare(a.address, b.address) }
	for _, failed := range slices.SortedFunc(slices.Values(f.last), byAddress) {
		err := fmt.Errorf("dial %s: %w", failed.address, failed.err)
		if all != nil {
			err = fmt.Errorf("%w; %w", all, err)
		}
		all = err
	}
	return all
}

// ErrContentAsPath means that the caller passed a secret instead of its file's path.
// Callers return it without opening the path, because the error from os.Open would contain the secret.
var ErrContentAsPath = errors.New("credentials, a key or a certificate are given in place of the path of their file")

// IsContent reports whether path is really what a file of credentials holds: PEM, PEM in base64, a JWT or an nkey seed.
func IsContent(path string) bool {
	_, err := nkeys.FromSeed([]byte(strings.TrimSpace(path)))
	return err == nil || strings.Contains(path, "-----BEGIN") || strings.HasPrefix(path, "LS0tLS1CRUdJT") || strings.HasPrefix(path, "eyJ0eXAi")
}

// ExplainLogin returns an error of nats.go about a login with its cause, and without secrets.
func ExplainLogin(err error) error {
	if failed, ok := errors.AsType[*fs.PathError](err); ok && IsContent(failed.Path) {
		return ErrContentAsPath
	}
	if isLoginStalled(err) {
		return fmt.Errorf("%w: the server is up but slow to check the login, "+
			"usually because its auth callout service does not answer", err)
	}
	if !isLoginTooLong(err) {
		return err
	}
	return fmt.Errorf("%w: the login is longer than the server's max_control_line (4096 bytes by default), "+
		"usually because the user's JWT lists too many permissions; "+
		"create the user again with what fold permissions prints, or split the buckets among several users", err)
}
