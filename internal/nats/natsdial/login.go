package natsdial

import (
	"errors"
	"fmt"
	"io/fs"
	"strings"

	"github.com/nats-io/nkeys"
)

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
	if err == nil || !strings.Contains(strings.ToLower(err.Error()), "maximum control line exceeded") { // nats.go has no type for it
		return err
	}
	return fmt.Errorf("%w: the login is longer than the server's max_control_line (4096 bytes by default), "+
		"usually because the user's JWT lists too many permissions; "+
		"create the user again with what fold permissions prints, or split the buckets among several users", err)
}
