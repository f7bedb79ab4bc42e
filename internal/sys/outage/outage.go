// Package outage keeps a short outage of NATS out of the log. The fold logs that it has lost its watch, and the other work of a
// node has nothing to add unless its failure lasts.
package outage

import (
	"slices"
	"strings"
	"time"
)

// Short is how long a restart of NATS may make requests fail.
const Short = 30 * time.Second

// The texts of fold's own errors during an outage. Their packages are above this one.
const (
	NotConnected = "not connected"
	WatchLost    = "watch lost"
)

// symptoms are parts of error texts, because the runtime does not import nats.go. A wrong match only delays a warning.
var symptoms = []string{
	"context deadline exceeded", "nats: timeout", NotConnected, WatchLost, "nats: server is disconnected",
	"nats: connection reconnecting", "nats: outbound buffer limit exceeded", "nats: no responders", "nats: no response from stream",
	"JetStream system temporarily unavailable",
}

// Explains reports whether err is what a request gets while NATS restarts.
func Explains(err error) bool {
	return err != nil && slices.ContainsFunc(symptoms, func(text string) bool { return strings.Contains(err.Error(), text) })
}

// Witness is embedded in a log that can tell why its connection is down. It adds no exported method to that log.
type Witness struct{ whyDown func() error }

// NewWitness returns a Witness that calls whyDown, which must not block, and returns nil unless the connection is down.
func NewWitness(whyDown func() error) Witness { return Witness{whyDown} }

func (w Witness) cause() error { return w.whyDown() }

// Cause returns why the connection of a log is down. It returns nil if that is up, or if the log has no [Witness].
func Cause(log any) error {
	if w, ok := log.(interface{ cause() error }); ok {
		return w.cause()
	}
	return nil
}

// Excuses reports whether err needs no warning yet. The work has been failing since the given time.
func Excuses(err error, since time.Time) bool { return Explains(err) && time.Since(since) < Short }
