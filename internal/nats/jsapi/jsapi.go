// Package jsapi reads JetStream's wire formats for the two adapters, natskv and jslog: the prefix of the API's subjects,
// the reply subject of a delivery, and the status messages of a pull consumer. Package pullbudget sends their pull requests.
//
// Its Client sends the requests that manage buckets, side buckets and fleets.
package jsapi

import (
	"fmt"
	"regexp"
	"strconv"
	"strings"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/sys/shell"
)

// The codes of the status messages that a reader acts on.
const (
	StatusHeartbeat    = "100"
	StatusConflict     = "409"
	StatusNoResponders = "503"
)

// Validate returns an error unless a client can use the domain and the API prefix. At most one of them may be set.
func Validate(domain, apiPrefix string) error {
	switch {
	case apiPrefix == "":
	case domain != "":
		return fmt.Errorf("both the domain %.64q and the API prefix %.64q are set; use one of them", domain, apiPrefix)
	case len(apiPrefix) > 255 || !literalPrefix.MatchString(apiPrefix):
		return fmt.Errorf("API prefix %.64q: want a subject of at most 255 bytes without wildcards, "+
			"such as JS.data.API",
			apiPrefix)
	}
	return nil
}

var (
	literalPrefix = regexp.MustCompile(`^[^\s.*>]+(\.[^\s.*>]+)*\.?$`)
	plainWord     = regexp.MustCompile(`^[\w.@-]+$`)
)

// New returns the JetStream of a domain, or that under an API prefix, or else the server's own. It sends nothing.
func New(nc *nats.Conn, domain, apiPrefix string) (jetstream.JetStream, error) {
	switch err := Validate(domain, apiPrefix); {
	case err != nil:
		return nil, err
	case domain != "":
		return jetstream.NewWithDomain(nc, domain)
	case apiPrefix != "":
		return jetstream.NewWithAPIPrefix(nc, apiPrefix)
	}
	return jetstream.New(nc)
}

// Flags returns the shell words that make the fold command use a prefix of the API. The default prefix needs none.
func Flags(apiPrefix string) []string {
	if domain := Domain(apiPrefix); domain != "" {
		return []string{"--domain", domain}
	}
	word := strings.TrimSuffix(apiPrefix, ".")
	if word == "" || word+"." == jetstream.DefaultAPIPrefix {
		return nil
	}
	if !plainWord.MatchString(word) {
		word = shell.Quote(word)
	}
	return []string{"--js-api-prefix", word}
}

// FlagText returns Flags as text to append to a command.
func FlagText(apiPrefix string) string {
	if flags := Flags(apiPrefix); flags != nil {
		return " " + strings.Join(flags, " ")
	}
	return ""
}

// Prefix returns the prefix of the API's subjects, with its final dot.
func Prefix(js jetstream.JetStream) string {
	switch o := js.Options(); {
	case o.Domain != "":
		return "$JS." + o.Domain + ".API."
	case o.APIPrefix != "":
		return strings.TrimSuffix(o.APIPrefix, ".") + "."
	}
	return jetstream.DefaultAPIPrefix
}

// Domain returns the JetStream domain that a prefix of the API names, or "".
func Domain(apiPrefix string) string {
	tokens := strings.Split(strings.TrimSuffix(apiPrefix, "."), ".")
	if len(tokens) == 3 && tokens[0] == "$JS" && tokens[2] == "API" {
		return tokens[1]
	}
	return ""
}

// Status returns the code and description of a status message. A publisher can set the same headers, so the caller must
// first rule out that m is a delivery.
func Status(m *nats.Msg) (code, text string) {
	return m.Header.Get("Status"), m.Header.Get("Description")
}

// Position records that a consumer had sent Delivered messages when it had read the stream up to Scanned.
type Position struct{ Scanned, Delivered uint64 }

// Heartbeat returns the position in a heartbeat, or zeros where it has none. Heartbeats arrive in order with deliveries, so
// it returns an error if the server has sent more messages than the reader has received.
func Heartbeat(m *nats.Msg, received uint64) (Position, error) {
	delivered, err := strconv.ParseUint(m.Header.Get("Nats-Last-Consumer"), 10, 64)
	if err != nil {
		return Position{}, nil
	}
	if delivered > received {
		return Position{}, fmt.Errorf("the server delivered %d messages, %d arrived", delivered, received)
	}
	scanned, err := strconv.ParseUint(m.Header.Get("Nats-Last-Stream"), 10, 64)
	if err != nil {
		return Position{}, nil
	}
	return Position{Scanned: scanned, Delivered: delivered}, nil
}
