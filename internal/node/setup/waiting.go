package setup

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/nats/jsapi"
	"github.com/typedfold/fold/internal/nats/natsperm"
	"github.com/typedfold/fold/internal/nats/sidebucket"
	"github.com/typedfold/fold/internal/node/peers"
	"github.com/typedfold/fold/runtime/natskv"
)

// A node that waits for evicted rows is still in Open. It has not joined the fleet, and answers no question.
// So the check looks for the cause: markers stand, and no running node makes an offer.

// mostNamed limits the tables in a finding.
const mostNamed = 10

// waitingFindings reports evicted rows that new nodes wait for. r must have the side buckets. The finding has the given
// level if some client follows the bucket and no node says that it keeps such rows, and is otherwise a note. A user who
// may not ask gets none.
func (b *Bucket) waitingFindings(ctx context.Context, r *Report, info *jetstream.StreamInfo, level Level) []Finding {
	mayHaveMarkers := func(s Stream) bool { return s.Feature == sidebucket.Roster.Feature() && s.Keys > 0 }
	mayHaveArtifact := r.stream(sidebucket.Manifests.Stream(b.name)).Keys > 0 // a new node would start from that
	if !slices.ContainsFunc(r.Streams, mayHaveMarkers) || mayHaveArtifact || !b.nobodyOffers(ctx, info) {
		return nil
	}
	tables := b.markedTables(ctx)
	if len(tables) == 0 {
		return nil
	}

	flags := jsapi.FlagText(jsapi.Prefix(b.js))
	hint := "to keep the rows, start a node that has them and whose NATS user has the role exporter, or run " +
		"`fold confirm \"$STORE\"" + flags + "` with the directory of a stopped one; to give them up, run " +
		"`fold confirm --bucket " + b.nameAndFlags() + "`"
	const text = "has no running node that offers its evicted rows with keys like %s, so new nodes wait for them"
	f := b.finding(Note, "waiting", hint, text, quoteSome(tables))
	switch {
	case info.State.Consumers == 0:
	case peers.AskStanding(ctx, b.js, b.name, info.Created.UnixNano()).KeepsEvicted: // this question crosses accounts
		f.Text += "; a running node keeps such rows, but may be in another account, or lack the role exporter"
	default:
		f.Level = level
		f.Text += "; some client follows the bucket, and may be such a node"
	}
	return []Finding{f}
}

// nobodyOffers reports whether it is certain that no node offers rows.
func (b *Bucket) nobodyOffers(ctx context.Context, info *jetstream.StreamInfo) bool {
	isImported := b.domain() == natsperm.DefaultDomain ||
		(b.domain() == "" && jsapi.Prefix(b.js) != jetstream.DefaultAPIPrefix)
	if isImported { // the question may not reach the nodes' account
		return false
	}

	return peers.Peers{Conn: b.js.Conn(), Bucket: b.name, Log: info.Created.UnixNano()}.AreGone(ctx)
}

// markedTables returns peers.Marked.Tables, or nil if the markers can't be read.
func (b *Bucket) markedTables(ctx context.Context) []string {
	bound, err := natskv.Bind(ctx, b.js, b.name, natskv.BucketConfig{})
	if err != nil {
		return nil
	}
	log, err := bound.Info(ctx)
	if err != nil {
		return nil
	}
	natsperm.Expect(b.js.Conn(), sidebucket.Roster.Stream(b.name))
	marked, _ := peers.ReadMarked(ctx, b.js, log) // other findings report a roster that does not answer
	return marked.Tables
}

// quoteSome lists the first of some texts, and counts the others.
func quoteSome(texts []string) string {
	var quoted []string
	for _, text := range texts[:min(len(texts), mostNamed)] {
		quoted = append(quoted, strconv.Quote(text))
	}
	if more := len(texts) - mostNamed; more > 0 {
		quoted = append(quoted, fmt.Sprintf("and %d more", more))
	}
	return strings.Join(quoted, ", ")
}
