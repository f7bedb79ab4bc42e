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

// Excuses reports whether err needs no warning yet. The work has been failing since the given time.
func Excuses(err error, since time.Time) bool { return Explains(err) && time.Since(since) < Short }
