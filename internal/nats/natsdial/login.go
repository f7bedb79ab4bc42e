package natsdial

import (
	"fmt"
	"strings"
)

// explainLogin adds the cause to the error of a handshake whose CONNECT line was too long. nats.go has no type for that error.
func explainLogin(err error) error {
	if err == nil || !strings.Contains(strings.ToLower(err.Error()), "maximum control line exceeded") {
		return err
	}
	return fmt.Errorf("%w: the login is longer than the server's max_control_line (4096 bytes by default), "+
		"usually because the user's JWT lists too many permissions; "+
		"replace them with what fold permissions prints, or split the buckets among several users", err)
}
