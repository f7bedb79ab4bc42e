package jsapi

import (
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
)

// A server closes a leaf node's link if a message on it exceeds max_payload. That includes its own replies, which it
// builds without regard to that limit. Routes within a cluster have no limit.

// Local reports whether a stream is on the connection's own server or cluster, so that its replies cross no leaf
// node's link. It returns false while the connection is down.
//
// A hub and a site may give their servers the same names. A hub refuses a leaf node with its own cluster name, though,
// and a leaf node outside a cluster uses its server name as one. Two sites of one hub may differ only in their domain,
// which some replies lack.
func Local(nc *nats.Conn, info *jetstream.StreamInfo) bool {
	c, domain := info.Cluster, nc.ConnectedDomain()
	otherDomain := info.Domain != "" && domain != "" && info.Domain != domain
	if c == nil || otherDomain || c.Name != nc.ConnectedClusterName() {
		return false
	}
	sameServer := c.Leader != "" && c.Leader == nc.ConnectedServerName()
	return c.Name != "" || sameServer
}

// replyOverhead is enough for the fields of a STREAM.MSG.GET reply besides the message, with a subject of 4 KiB.
const replyOverhead = 8 << 10

// LargestGet returns the size of the largest message, with its headers, whose STREAM.MSG.GET reply is within
// maxPayload. That reply has the message in base64.
func LargestGet(maxPayload int64) int64 { return max(maxPayload-replyOverhead, 0) / 4 * 3 }
