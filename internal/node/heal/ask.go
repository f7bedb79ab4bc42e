package heal

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"strconv"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/typedfold/fold/internal/nats/jsapi"
	"github.com/typedfold/fold/internal/nats/natsperm"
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

const (
	// placeHeader has the sender's place, in a request and in its reply.
	placeHeader = "Fold-Artifacts"
	// refusalHeader is in the reply of a node that does not hand its store over, and says why.
	refusalHeader = "Fold-Refusal"
)

// place is where a node keeps artifacts. It is empty in a message of a release that does not tell.
type place string

const (
	// nowhere is the place of a node that only hands its rows over. See standby.go.
	nowhere   place = "none"
	inNATS    place = "nats"
	elsewhere place = "elsewhere"
)

func (a *Artifacts) place() place {
	switch {
	case a.standby:
		return nowhere
	case a.inNATS:
		return inNATS
	}
	return elsewhere
}

func placeOf(m *nats.Msg) place { return place(m.Header.Get(placeHeader)) }

// reply is the result of a request. Its text is "" or failingText, or a name for the exporter in the group busyPeer.
type reply struct {
	came    bool
	text    string
	place   place
	refusal string
}

func (r reply) failing() bool { return r.text == failingText }

// group returns the group of the exporters with a doubt.
func group(doubt uint64) string { return strconv.FormatUint(doubt, 10) }

// subjectOf names the log, since the nodes of a mirror or of a former log have no use for each other's artifacts.
func subjectOf(bucket, series string, log int64, group string) string {
	return fmt.Sprintf("%s%s_%d_%s", natsperm.ExportAsk(bucket), series, log, group)
}

func (a *Artifacts) subject(s *series, log int64, group string) string {
	return subjectOf(a.Bucket, s.key, log, group)
}

// replyTimeout is how long a peer has to reply. The server replies at once if there is none.
const replyTimeout = 2 * time.Second

// ask asks one exporter of a group to replace the artifact with the name.
func (a *Artifacts) ask(ctx context.Context, s *series, log int64, group, name string) (r reply, err error) {
	msg := &nats.Msg{
		Subject: a.subject(s, log, group), Reply: natsperm.ExportReply(a.Bucket) + rand.Text(),
		Header: nats.Header{placeHeader: {string(a.place())}}, Data: []byte(name),
	}
	if name != noArtifact && name != announcement {
		setKeeps(msg.Header, a.Source.keptTables())
	}
	_, err = request(ctx, a.JS.Conn(), msg, func(m *nats.Msg) bool {
		r = reply{came: true, text: string(m.Data), place: placeOf(m), refusal: m.Header.Get(refusalHeader)}
		return true
	})
	if err != nil {
		return reply{}, fmt.Errorf("ask for an artifact: %w", err)
	}

	// An exporter that does not tell its place has the option for artifacts. In NATS, it would have left one.
	isOutOfReach := r.place == elsewhere || (r.place == "" && name == "")
	if a.standby && isOutOfReach {
		return reply{}, nil
	}
	return r, nil
}

// request sends a message, and passes the replies to take until that returns true. It returns false if nobody listens,
// or if the next reply takes longer than replyTimeout. It avoids SubscribeSync, which allocates half a megabyte.
func request(ctx context.Context, nc *nats.Conn, msg *nats.Msg, take func(*nats.Msg) (last bool)) (bool, error) {
	permitted, stop := natsperm.Watch(ctx, nc, msg.Subject, msg.Reply)
	defer stop()
	replies, ended, closed := make(chan *nats.Msg), make(chan struct{}), make(chan struct{})
	defer close(ended)

	sub, err := nc.Subscribe(msg.Reply, func(m *nats.Msg) {
		select {
		case replies <- m:
		case <-ended:
		}
	})
	if err != nil {
		return false, err
	}
	defer func() { _ = sub.Unsubscribe() }()
	sub.SetClosedHandler(func(string) { close(closed) })
	if err := nc.PublishMsg(msg); err != nil {
		return false, err
	}

	for {
		select {
		case m := <-replies:
			if code, _ := jsapi.Status(m); code == jsapi.StatusNoResponders {
				return false, ctx.Err()
			}
			if take(m) {
				return true, nil
			}
		case <-closed:
			return false, nats.ErrConnectionClosed
		case <-permitted.Done():
			return false, natsperm.Cause(permitted, permitted.Err())
		case <-time.After(replyTimeout):
			if !nc.IsConnected() {
				return false, context.DeadlineExceeded
			}
			return false, nil
		}
	}
}

// isOutOfReach reports whether the user's role or account has no access to artifacts.
func isOutOfReach(err error) bool {
	return errors.Is(err, nats.ErrPermissionViolation) || errors.Is(err, nats.ErrNoResponders)
}
