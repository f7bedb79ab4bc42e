package secret

import (
	"errors"
	"regexp"
)

// harmless matches the beginning of a protojson error, up to where it may quote the input. protobuf varies its first space.
var harmless = regexp.MustCompile(`^proto:.(` +
	`(?:syntax error )?\(line \d+:\d+\)(?:: invalid value for \w+ field \w+)?|unexpected EOF|required field \S+ not set)`)

// DecodeError returns a JSON decoder's error without any part of the input. It keeps the position and the field's name. A
// decoder quotes the token that it fails at, and after a syntax error it is unknown which field that belongs to. The
// result does not wrap err.
func DecodeError(err error) error {
	text := "invalid JSON"
	if match := harmless.FindStringSubmatch(err.Error()); match != nil {
		text += ": " + match[1]
	}
	return errors.New(text + "; the input is not quoted, since it may hold a secret")
}
