package peers

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/typedfold/fold/internal/follow/kept"
	"github.com/typedfold/fold/internal/nats/natsperm"
	"github.com/typedfold/fold/internal/nats/peerask"
	"github.com/typedfold/fold/runtime/kv"
)

// This file has the questions of package kept, as their senders see them. Their subjects belong to the roles for
// artifacts. So whoever can read an answer can also download a store, and whoever can answer can publish one.

const (
	// offersGroup is under the series of the whole bucket. One node of each scope, set of tables, degree of doubt and
	// kept.RejectionClass gets its questions.
	offersGroup = "offers"
	// droppedGroup is there too. One node for each set of key patterns whose evicted rows it drops gets its questions.
	droppedGroup = "dropped"
	// pagesGroup and a node's name are the group that has only that node.
	pagesGroup = "pages-"
)

// replyTimeout is how long a peer has to reply. The server replies at once if there is none.
const replyTimeout = 2 * time.Second

// isOutOfReach reports whether the user's role or account has no access to something.
func isOutOfReach(err error) bool {
	return errors.Is(err, nats.ErrPermissionViolation) || errors.Is(err, nats.ErrNoResponders)
}

// declineAfter is how long a node that drops such a table waits before it says so. It can't stay silent, since the
// asker would wait for it. So it gets each question besides the other nodes, and lets one of those answer first.
const declineAfter = 300 * time.Millisecond

// SeriesKey returns the name under which the nodes with a scope publish their artifacts, and get questions.
func SeriesKey(bucket string, scope kv.Scope) string {
	if scope.IsAll() {
		return bucket
	}
	return fmt.Sprintf("%s-%.6x", bucket, sha256.Sum256([]byte(scope.String())))
}

// offerQuestion asks who has rows.
type offerQuestion struct {
	// Prefixes cover the asker's scope. A node whose scope is elsewhere makes no offer.
	Prefixes []string `json:"prefixes"`
	// AsOf is the revision that a node must have settled first.
	AsOf uint64 `json:"as_of,string"`
	// Announces makes a node that has a doubt ask its own peers now.
	Announces bool `json:"announces,omitempty"`
}

const (
	// offerWindow is how long a node waits for better offers after the first.
	offerWindow = 300 * time.Millisecond
	// pageTimeout is how long it waits for each part of a page. The peer answers one node at a time.
	pageTimeout = 5 * time.Second
	// prefixBytes limits the prefixes in a question or a marker.
	prefixBytes = 4 << 10
)

// Peers are the running nodes of one log, as a node or a command asks them.
type Peers struct {
	Conn   *nats.Conn
	Bucket string
	Log    int64
}

// question also keeps the denial of a user who may not ask from the connection's error handler.
func (p Peers) question(group string, q any) peerask.Question {
	natsperm.Expect(p.Conn, natsperm.ExportAsk(p.Bucket), natsperm.ExportReply(p.Bucket))
	text, _ := json.Marshal(q) // none of its types can fail
	subject := peerask.Subject(p.Bucket, p.Bucket, p.Log, group)
	return peerask.Question{Conn: p.Conn, Bucket: p.Bucket, Subject: subject, Text: text}
}

// offers returns the offers of the nodes that have some keys in their scope. It stops at one that is the best possible.
func (p Peers) offers(
	ctx context.Context, q offerQuestion, isBest func(*kept.Offer) bool,
) (all []*kept.Offer, _ peerask.Ending, _ error) {
	if len(chunksOf(q.Prefixes)) > 1 {
		q.Prefixes = []string{kept.CommonPrefix(q.Prefixes)}
	}
	asked := p.question(offersGroup, q)
	asked.Patience, asked.Window = replyTimeout, offerWindow
	end, err := asked.Ask(ctx, func(text []byte) bool {
		o := new(kept.Offer)
		if json.Unmarshal(text, o) != nil || o.Peer == "" {
			return false
		}
		all = append(all, o)
		return o.Error == "" && isBest(o)
	})
	return all, end, err
}

// Offers returns the offers of the nodes that follow all of a scope. It also makes one of each kind ask its own peers,
// if announces is true.
func (p Peers) Offers(ctx context.Context, scope kv.Scope, announces bool) ([]*kept.Offer, error) {
	prefixes := kept.PrefixesOf(scope)
	never := func(*kept.Offer) bool { return false }
	all, _, err := p.offers(ctx, offerQuestion{Prefixes: prefixes, Announces: announces}, never)
	isOther := func(o *kept.Offer) bool { return !slices.Equal(kept.Overlap(prefixes, o.Prefixes), prefixes) }
	return slices.DeleteFunc(all, isOther), err
}

// MayHaveDoubt reports whether a node of any scope has a doubt, or the user may not ask. announces is as for Offers.
func (p Peers) MayHaveDoubt(ctx context.Context, announces bool) bool {
	all, _, err := p.offersOfAnyScope(ctx, announces, false)
	return err != nil || slices.ContainsFunc(all, func(o *kept.Offer) bool { return o.Doubt() != 0 })
}

// AreGone reports whether the server says that no node of any scope makes offers.
func (p Peers) AreGone(ctx context.Context) bool {
	_, end, err := p.offersOfAnyScope(ctx, false, true)
	return err == nil && end == peerask.Nobody
}

func (p Peers) offersOfAnyScope(
	ctx context.Context, announces, oneIsEnough bool,
) ([]*kept.Offer, peerask.Ending, error) {
	q := offerQuestion{Prefixes: []string{""}, Announces: announces}
	return p.offers(ctx, q, func(*kept.Offer) bool { return oneIsEnough })
}

// HaveRows reports whether a node offers the evicted rows of a scope, and has missed no update after a revision.
func (p Peers) HaveRows(ctx context.Context, scope kv.Scope, doubt uint64) bool {
	offers, _ := p.Offers(ctx, scope, false) // a user who may not ask gets no rows either
	return slices.ContainsFunc(offers, func(o *kept.Offer) bool {
		return o.SawEviction && o.Missed.UpTo(kept.PrefixesOf(scope)) <= doubt
	})
}

// page asks a node that has made an offer for a page.
func (p Peers) page(ctx context.Context, peer string, q *kept.PageQuestion) (page *kept.Page, err error) {
	var malformed error
	asked := p.question(pagesGroup+peer, q)
	asked.Patience = pageTimeout
	end, err := asked.Ask(ctx, func(text []byte) bool {
		page, malformed = kept.ParsePage(text)
		return true
	})
	switch {
	case err != nil, malformed != nil:
		return nil, cmp.Or(err, malformed)
	case end != peerask.Answered:
		return nil, errPeerGone
	case page.Error != "":
		return nil, errors.New(page.Error)
	}
	return page, nil
}

var errPeerGone = errors.New("the node that has offered its rows no longer answers")

// chunksOf splits some prefixes into lists of about prefixBytes at most.
func chunksOf(prefixes []string) (chunks [][]string) {
	size := prefixBytes
	for _, prefix := range prefixes {
		if size += len(prefix) + len(`"",`); size > prefixBytes {
			chunks, size = append(chunks, nil), len(prefix)
		}
		chunks[len(chunks)-1] = append(chunks[len(chunks)-1], prefix)
	}
	return chunks
}
