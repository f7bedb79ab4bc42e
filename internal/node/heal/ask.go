package heal

import (
	"context"
	"crypto/rand"
	"fmt"
	"strconv"

	"github.com/nats-io/nats.go"

	"github.com/typedfold/fold/internal/nats/natsperm"
	"github.com/typedfold/fold/internal/nats/peerask"
)

const (
	// anyPeer is the group of all exporters, and busyPeer that of those whose export is making progress.
	anyPeer, busyPeer = "any", "busy"
	// noArtifact is the name of none, so a request to replace it causes only a reply.
	noArtifact = "-"
	// announcement is no artifact's name either. It makes the node look for one that settles its doubts.
	announcement = "?"
	// failingText is the reply of an exporter that has failed keepsFailing times in a row, or refuses to export.
	failingText, keepsFailing = "failing", 3
)

// placeHeader says in a request where its sender keeps artifacts. A node of an earlier release that has none of its
// own exports only for one that keeps them in NATS.
const placeHeader = "Fold-Artifacts"

func (a *Artifacts) place() string {
	if a.inNATS {
		return "nats"
	}
	return "elsewhere"
}

// reply is the result of a request. Its text is "" or failingText, or a name for the exporter in the group busyPeer.
type reply struct {
	came bool
	text string
}

func (r reply) failing() bool { return r.text == failingText }

// group returns the group of the exporters with a doubt.
func group(doubt uint64) string { return strconv.FormatUint(doubt, 10) }

func (a *Artifacts) subject(s *series, log int64, group string) string {
	return peerask.Subject(a.Bucket, s.key, log, group)
}

// ask asks one exporter of a group to replace the artifact with the name.
func (a *Artifacts) ask(ctx context.Context, s *series, log int64, group, name string) (r reply, err error) {
	msg := &nats.Msg{
		Subject: a.subject(s, log, group), Reply: natsperm.ExportReply(a.Bucket) + rand.Text(),
		Header: nats.Header{placeHeader: {a.place()}}, Data: []byte(name),
	}
	_, err = peerask.Request(ctx, a.JS.Conn(), msg, replyTimeout, func(m *nats.Msg) bool {
		r = reply{came: true, text: string(m.Data)}
		return true
	})
	if err != nil {
		return reply{}, fmt.Errorf("ask for an artifact: %w", err)
	}
	return r, nil
}
