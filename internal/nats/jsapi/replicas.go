package jsapi

import (
	"context"
	"errors"
	"net"
	"slices"
	"strings"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/nats/natsdial"
	"github.com/typedfold/fold/internal/sys/backoff"
)

const (
	// FallbackMark is a key in the metadata of a bucket's stream. It says that the bucket got one replica only because
	// its cluster had too few servers. Its value is the number that was wanted.
	FallbackMark = "fold.wanted_replicas"

	// peerWait is how long a new bucket waits for servers that are late, and peerPause the pause between its attempts.
	peerWait, peerPause = 15 * time.Second, 500 * time.Millisecond

	codeNoPeers   jetstream.ErrorCode = 10005
	codeNotLeader jetstream.ErrorCode = 10009
)

// ServerDownError means that a bucket was not created, since a server that it needs for SafeReplicas is down.
type ServerDownError struct{ Refusal error }

func (e *ServerDownError) Error() string {
	return "three replicas need a server of the cluster that is down: " + e.Refusal.Error()
}

func (e *ServerDownError) Unwrap() error { return e.Refusal }

func (e *ServerDownError) Hint() string {
	return "start that server; or, for a bucket that is unavailable while its only server is down, " +
		"set fold.BucketConfig.Replicas to 1"
}

// Creation creates a bucket for which SuitsReplicas is true, and whose replicas the user has not chosen.
type Creation struct {
	Conn *nats.Conn
	// Prefix is that of the JetStream API.
	Prefix string
	// Create asks for the stream. Refusal returns the server's refusal in an error of Create, or nil.
	Create  func(jetstream.StreamConfig) error
	Refusal func(error) *jetstream.APIError
	// Deadline, unless it is zero or past, is when someone stops waiting for the bucket, beside the context's.
	Deadline time.Time
}

// Run creates the stream with SafeReplicas, and waits for servers that are late. If they don't come, it returns a
// *ServerDownError if they are known to exist, and otherwise creates one replica with FallbackMark. After any other
// refusal it creates one replica without the mark.
func (c Creation) Run(ctx context.Context, config jetstream.StreamConfig) error {
	config.Replicas = SafeReplicas
	err := c.Create(config)
	until := time.Now().Add(c.patience(ctx))
	mayPass := func(e *jetstream.APIError) bool { return shortageOf(e) != noShortage || isElecting(e) }
	for mayPass(c.Refusal(err)) && time.Now().Before(until) {
		if backoff.Sleep(ctx, min(peerPause, time.Until(until))) != nil {
			return errors.Join(ctx.Err(), err)
		}
		err = c.Create(config)
	}
	refusal := c.Refusal(err)
	if refusal == nil || isElecting(refusal) {
		return err
	}

	switch shortage := shortageOf(refusal); {
	case shortage == peerOffline, shortage == tooFewPeers && c.namesAServerThatIsDown(ctx):
		return &ServerDownError{err}
	case shortage != noShortage:
		config.Metadata = map[string]string{FallbackMark: "3"}
	}
	config.Replicas = 1
	return c.Create(config)
}

// patience returns how long to wait for servers. It leaves half of the time until a deadline for the rest of a start,
// which could otherwise never succeed on a cluster of two.
func (c Creation) patience(ctx context.Context) time.Duration {
	wait := peerWait
	ofContext, _ := ctx.Deadline()
	for _, deadline := range []time.Time{ofContext, c.Deadline} {
		if left := time.Until(deadline); left > 0 {
			wait = min(wait, left/2)
		}
	}
	return wait
}

// isElecting reports whether a refusal, which may be nil, says only that the cluster has no leader at the moment.
func isElecting(refusal *jetstream.APIError) bool {
	return refusal != nil && (refusal.ErrorCode == codeClusterUnavailable || refusal.ErrorCode == codeNotLeader)
}

// shortage is what a refusal says about servers that a wait might bring.
type shortage int

const (
	noShortage shortage = iota
	// tooFewPeers does not say whether there are more. A server that has never joined is unknown to the cluster.
	tooFewPeers
	peerOffline
	// offlineOrUnsuitable means that one server is offline, and another lacks the room or the tags.
	offlineOrUnsuitable
)

// shortageOf reads the reasons that the server lists in a refusal, which may be nil.
func shortageOf(refusal *jetstream.APIError) shortage {
	if refusal == nil || refusal.ErrorCode != codeNoPeers {
		return noShortage
	}
	says := func(reason string) bool { return strings.Contains(refusal.Description, reason) }
	switch offline, unsuitable := says("peer offline"), says("storage") || says(" tag"); {
	case offline && unsuitable:
		return offlineOrUnsuitable
	case offline:
		return peerOffline
	case unsuitable:
		return noShortage
	}
	return tooFewPeers
}

// namesAServerThatIsDown reports whether the user has given the URLs of SafeReplicas servers, of which one can't be
// reached. Discovered URLs don't count, since a server announces one for each of its addresses, reachable or not.
func (c Creation) namesAServerThatIsDown(ctx context.Context) bool {
	domain := Domain(c.Prefix)
	isOwnDomain := c.Prefix == jetstream.DefaultAPIPrefix || (domain != "" && domain == c.Conn.ConnectedDomain())
	if !isOwnDomain {
		return false
	}
	discovered := c.Conn.DiscoveredServers()
	named := slices.DeleteFunc(c.Conn.ServerPool(), func(s nats.Server) bool {
		return slices.Contains(discovered, s.URL.Scheme+"://"+s.URL.Host)
	})
	if len(named) < SafeReplicas {
		return false
	}

	isDown := make(chan bool, len(named))
	for _, server := range named {
		go func() {
			nc, err := natsdial.Second(c.Conn, server, "server check")
			if err == nil {
				nc.Close()
			}
			isDown <- errors.Is(err, nats.ErrNoServers) || errors.As(err, new(net.Error))
		}()
	}
	for range named {
		select {
		case down := <-isDown:
			if down {
				return true
			}
		case <-ctx.Done():
			return false
		}
	}
	return false
}
