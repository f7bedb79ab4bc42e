package natskv

import (
	"bytes"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"net/url"
	"os"
	"strings"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nkeys"

	"github.com/typedfold/fold/internal/nats/natsdial"
)

// errCreds omits the cause, which could reveal the credentials.
var errCreds = errors.New("the Creds option is not the base64 of a .creds file")

// decodeCreds decodes a base64 .creds file and validates its JWT and its nkey.
func decodeCreds(text string) ([]byte, error) {
	text = strings.TrimRight(strings.Join(strings.Fields(text), ""), "=")
	creds, err := base64.RawStdEncoding.DecodeString(text)
	if err != nil {
		return nil, errCreds
	}
	if _, err := nkeys.ParseDecoratedJWT(creds); err != nil {
		return nil, errCreds
	}
	pair, err := nkeys.ParseDecoratedUserNKey(creds)
	if err != nil {
		return nil, errCreds
	}
	pair.Wipe()
	return creds, nil
}

// checkFiles names the mistakes that nats.go would report as a missing key, or by printing a secret.
func (o ConnectOptions) checkFiles() error {
	if _, err := nkeys.FromSeed([]byte(strings.TrimSpace(o.NKeyFile))); err == nil {
		return errors.New("an nkey seed is given in place of the path of its file")
	}
	for _, path := range []string{o.CredsFile, o.NKeyFile, o.CertFile, o.KeyFile, o.CAFile} {
		if natsdial.IsContent(path) {
			return natsdial.ErrContentAsPath
		}
		if info, err := os.Stat(path); err != nil || !info.Mode().IsRegular() {
			continue
		}
		data, _ := os.ReadFile(path) // nats.go reports a file that can't be read
		switch {
		case bytes.IndexByte(data, 0) >= 0:
			return fmt.Errorf("file %s is UTF-16 or binary; save it as UTF-8 text", path)
		case path != o.CredsFile && bytes.HasPrefix(data, []byte("\xef\xbb\xbf")):
			return fmt.Errorf("file %s begins with a byte order mark; save it without one", path)
		}
	}
	return nil
}

// splitCredentials separates the credentials from a list of URLs, so that the URLs are safe to pass on.
func splitCredentials(list string) (servers string, credentials nats.Option, err error) {
	var plain []string
	var seen *url.Userinfo
	for i, text := range splitURLs(list) {
		u, err := parseServerURL(text)
		if err != nil { // the parser's own error would show the URL
			return "", nil, fmt.Errorf("server URL %d of %q can't be parsed", i+1, natsdial.RedactURLs(list))
		}
		if hostIsSecret(u, list) {
			return "", nil, fmt.Errorf("server URL %d of %q can't be parsed; in a password or token, write %s",
				i+1, natsdial.RedactURLs(list),
				"%2F for a slash, %2C for a comma, %3F for ? and %23 for #")
		}
		if u.User != nil {
			if seen != nil && seen.String() != u.User.String() {
				return "", nil, errors.New("the server URLs have different credentials; make them the same, or use Creds")
			}
			seen, u.User = u.User, nil
		}
		plain = append(plain, u.String())
	}
	if len(plain) == 0 {
		return "", nil, errors.New("no server URL")
	}
	servers = strings.Join(plain, ",")
	if seen == nil {
		return servers, nil, nil
	}
	if password, ok := seen.Password(); ok {
		return servers, nats.UserInfo(seen.Username(), password), nil
	}
	return servers, nats.Token(seen.Username()), nil
}

// hostIsSecret reports whether the host of u, a URL of list, is really the start of credentials with a character that needs an
// escape. The error of a dial would show it.
func hostIsSecret(u *url.URL, list string) bool {
	if !strings.HasPrefix(u.Scheme, "ws") && strings.Contains(u.Path+u.RawQuery+u.Fragment, "@") { // only a WebSocket has a path
		return true
	}
	return u.User == nil && !strings.ContainsAny(u.Host, ".:") && !strings.Contains(natsdial.RedactURLs(list), u.Host)
}

func splitURLs(list string) []string {
	var out []string
	for text := range strings.SplitSeq(list, ",") {
		if text = strings.TrimSpace(text); text != "" {
			out = append(out, text)
		}
	}
	return out
}

func parseServerURL(text string) (*url.URL, error) {
	if !strings.Contains(text, "://") {
		text = "nats://" + text
	}
	return url.Parse(text)
}

// String returns a summary of the options with secrets redacted.
func (o ConnectOptions) String() string {
	creds := "none"
	switch {
	case o.Creds != "" || natsdial.IsContent(o.CredsFile):
		creds = "***"
	case o.CredsFile != "":
		creds = "file " + o.CredsFile
	case o.NKeyFile != "":
		creds = "nkey"
	case strings.Contains(o.URL, "@"):
		creds = "from the URL"
	case len(o.Extra) > 0: // they may hold a login
		return fmt.Sprintf("{URL:%s Name:%s Domain:%s}", natsdial.RedactURLs(o.URL), o.Name, o.Domain)
	}
	return fmt.Sprintf("{URL:%s Name:%s Domain:%s Creds:%s}", natsdial.RedactURLs(o.URL), o.Name, o.Domain, creds)
}

// Format implements fmt.Formatter. Every verb prints the result of String.
func (o ConnectOptions) Format(f fmt.State, _ rune) { formatAs(f, o.String()) }

// MarshalText implements encoding.TextMarshaler. It returns the result of String.
func (o ConnectOptions) MarshalText() ([]byte, error) { return []byte(o.String()), nil }

// Format implements fmt.Formatter. Every verb prints the options with secrets redacted.
func (c *Conn) Format(f fmt.State, _ rune) { formatAs(f, "natskv.Conn"+c.about) }

func formatAs(w io.Writer, text string) {
	// A formatter has no way to report an error.
	_, _ = io.WriteString(w, text)
}
