package natsdial

import (
	"errors"
	"fmt"
	"net/url"
	"strconv"
	"strings"

	"github.com/nats-io/nats.go"
)

// OptionError reports an invalid URL, option or file of a connection. A retry does not help.
type OptionError struct{ Err error }

func (e *OptionError) Error() string { return e.Err.Error() }
func (e *OptionError) Unwrap() error { return e.Err }

// Check returns an error if no server could accept these arguments of nats.Connect. It reads the options' files, and
// contacts no server. The error shows no URL, since one may contain a password.
func Check(servers string, options ...nats.Option) error {
	webSockets := map[bool]bool{}
	for i, text := range strings.Split(servers, ",") {
		if text = strings.TrimSpace(text); text == "" {
			continue
		} else if !strings.Contains(text, "://") {
			text = "nats://" + text
		}
		u, err := url.Parse(text)
		if err != nil || strings.ContainsAny(u.Host, `"'<>;`) {
			return fmt.Errorf("server URL %d is not like nats://host:4222; write it without quotes or spaces, and separate several with commas", i+1)
		}
		if _, err := strconv.ParseUint(u.Port(), 10, 16); err != nil && u.Port() != "" {
			return fmt.Errorf("server URL %d has a port above 65535", i+1)
		}
		webSockets[u.Scheme == "ws" || u.Scheme == "wss"] = true
	}
	if len(webSockets) > 1 {
		return errors.New("some server URLs are WebSockets and some are not")
	}
	o := nats.GetDefaultOptions()
	for _, option := range options {
		if err := option(&o); err != nil {
			return err
		}
	}
	if o.SignatureCB != nil {
		if _, err := o.SignatureCB([]byte("check")); err != nil {
			return fmt.Errorf("the credentials have no usable seed: %w", err)
		}
	}
	return nil
}
