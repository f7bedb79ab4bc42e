package heal

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/typedfold/fold/internal/follow/kept"
	"github.com/typedfold/fold/internal/nats/natsperm"
	"github.com/typedfold/fold/internal/nats/peerask"
	"github.com/typedfold/fold/runtime/artifact/transport"
	"github.com/typedfold/fold/runtime/kv"
)

// This file has the questions of package kept, as their senders see them. They travel on the subjects of the requests
// for an artifact. So whoever can read an answer can also download a store, and whoever can answer can publish one.

const (
	// rowsOfComplete is the group that answers a kept.Question for a scope without a doubt, and rowsOfAny that of all
	// its nodes.
	rowsOfComplete, rowsOfAny = "rows-0", "rows-any"
	// rowsOfScopes is under the series of the whole bucket. One node of each narrower scope gets its questions.
	rowsOfScopes = "rows-scoped"
	// offersGroup is there too. One node of each scope, set of tables, degree of doubt and kept.RejectionClass gets its
	// questions.
	offersGroup = "offers"
	// pagesGroup and a node's name are the group that has only that node.
	pagesGroup = "pages-"
)

// keepsHeader has the key patterns of the tables whose evicted rows the sender of a kept.Question keeps.
const keepsHeader = "Fold-Keeps"

// declineAfter is how long a node that drops such a table waits before it says so. It can't stay silent, since the
// asker would wait for it. So it gets each question besides the other nodes, and lets one of those answer first.
const declineAfter = 300 * time.Millisecond

// seriesKey returns the name under which the nodes with a scope publish their artifacts, and get questions.
func seriesKey(bucket string, scope kv.Scope) string {
	if scope.IsAll() {
		return bucket
	}
	return fmt.Sprintf("%s-%.6x", bucket, sha256.Sum256([]byte(scope.String())))
}

// AskNodes waits firstPatience for an answer, and laterPatience once a group was silent. Every group is silent beside a
// tool that subscribes to all subjects.
const firstPatience, laterPatience = 1500 * time.Millisecond, 400 * time.Millisecond

// AskNodes returns a function that asks the nodes which follow a log, and drop none of the tables with these key
// patterns. Its error matches kept.ErrNoAnswer if none answers, or if the user may not ask.
func AskNodes(nc *nats.Conn, log kv.LogInfo, tables []string) kept.Ask {
	return func(ctx context.Context, q *kept.Question) (kept.Answer, error) {
		failure, patience := kept.ErrNoAnswer, firstPatience
		for _, group := range []string{rowsOfComplete, rowsOfAny, rowsOfScopes} {
			var answer kept.Answer
			var malformed error
			subject := peerask.Subject(log.Bucket, log.Bucket, transport.End(log).Log, group)
			asked := rowQuestion(nc, log.Bucket, subject, q, tables)
			asked.patience = patience
			end, err := asked.ask(ctx, func(text []byte) bool {
				malformed = json.Unmarshal(text, &answer)
				return true
			})
			switch {
			case ctx.Err() != nil:
				return kept.Answer{}, ctx.Err()
			case err != nil, malformed != nil:
				return kept.Answer{}, fmt.Errorf("%w: %w", kept.ErrNoAnswer, cmp.Or(err, malformed))
			case end == peerask.Answered && answer.Error == "":
				return answer, nil
			case end == peerask.Answered:
				failure = fmt.Errorf("%w: %s", kept.ErrNoAnswer, answer.Error)
			case end == peerask.Silence:
				patience = laterPatience
			}
		}
		return kept.Answer{}, failure
	}
}

func rowQuestion(nc *nats.Conn, bucket, subject string, q *kept.Question, tables []string) question {
	text, _ := json.Marshal(q) // none of its types can fail
	header := nats.Header{}
	if len(tables) > 0 {
		header.Set(keepsHeader, strings.Join(tables, " "))
	}
	return question{nc: nc, bucket: bucket, subject: subject, header: header, text: text, patience: replyTimeout}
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

func (p Peers) question(group string, q any) question {
	text, _ := json.Marshal(q) // none of its types can fail
	subject := peerask.Subject(p.Bucket, p.Bucket, p.Log, group)
	return question{nc: p.Conn, bucket: p.Bucket, subject: subject, text: text}
}

// offers returns the offers of the nodes that have some keys in their scope. It stops at one that is the best possible.
func (p Peers) offers(
	ctx context.Context, q offerQuestion, isBest func(*kept.Offer) bool,
) (all []*kept.Offer, _ peerask.Ending, _ error) {
	if len(chunksOf(q.Prefixes)) > 1 {
		q.Prefixes = []string{commonPrefix(q.Prefixes)}
	}
	asked := p.question(offersGroup, q)
	asked.patience, asked.window = replyTimeout, offerWindow
	end, err := asked.ask(ctx, func(text []byte) bool {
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

// HaveRows reports whether a node offers the evicted rows of a scope, and has missed no update after a revision.
func (p Peers) HaveRows(ctx context.Context, scope kv.Scope, doubt uint64) bool {
	natsperm.Expect(p.Conn, natsperm.ExportAsk(p.Bucket), natsperm.ExportReply(p.Bucket))
	offers, _ := p.Offers(ctx, scope, false) // a user who may not ask gets no rows either
	return slices.ContainsFunc(offers, func(o *kept.Offer) bool {
		return o.SawEviction && o.Missed.UpTo(kept.PrefixesOf(scope)) <= doubt
	})
}

// page asks a node that has made an offer for a page.
func (p Peers) page(ctx context.Context, peer string, q *kept.PageQuestion) (page *kept.Page, err error) {
	var malformed error
	asked := p.question(pagesGroup+peer, q)
	asked.patience = pageTimeout
	end, err := asked.ask(ctx, func(text []byte) bool {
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

func commonPrefix(prefixes []string) string {
	common := prefixes[0]
	for _, prefix := range prefixes {
		for !strings.HasPrefix(prefix, common) {
			common = common[:len(common)-1]
		}
	}
	return common
}
