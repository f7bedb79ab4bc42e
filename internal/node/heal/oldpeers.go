package heal

import (
	"context"
	"encoding/json"
	"slices"

	"github.com/nats-io/nats.go"

	"github.com/typedfold/fold/internal/follow/follower"
	"github.com/typedfold/fold/internal/follow/kept"
	"github.com/typedfold/fold/internal/nats/peerask"
	"github.com/typedfold/fold/runtime/store"
)

// This file gets rows from the nodes of release 987aa549, so that a rolling upgrade on empty disks keeps them. Those
// nodes make no offer, and answer only a kept.Question. The node of another service may answer that it has no rows
// although the others do, so a page is the sum of the answers of all services.

// oldPeers are the nodes of that release, in one or two groups.
type oldPeers []oldGroup

// oldGroup has the nodes that listen on one subject.
type oldGroup struct {
	nc              *nats.Conn
	bucket, subject string
	tables          []string
	// services is how many nodes answer each question.
	services int
}

// findOldPeers returns the nodes whose scope covers that of this one, if there are any. If all of them have a doubt, it
// returns them only if orAny is true.
func (x *filler) findOldPeers(ctx context.Context, a *follower.Attempt, orAny bool) ([]source, error) {
	var doubtful []source
	for _, series := range slices.Compact([]string{seriesKey(x.Bucket, x.f.Scope()), x.Bucket}) {
		complete, _, err := x.findOldGroup(ctx, series, rowsOfComplete)
		if err != nil {
			return nil, err
		}
		if complete.services == 0 && !orAny {
			continue
		}
		all, end, err := x.findOldGroup(ctx, series, rowsOfAny)
		switch {
		case err != nil:
			return nil, err
		case complete.services > 0 && complete.services >= all.services:
			return []source{{Offer: &kept.Offer{Prefixes: x.scope}, old: oldPeers{complete}}}, nil
		case all.services > 0: // the service without a complete node may be the one that has the rows
			offer := &kept.Offer{Prefixes: x.scope, Missed: kept.Missed{}.Lose(0, a.AsOf)}
			isEmpty := func(g oldGroup) bool { return g.services == 0 }
			doubtful = append(doubtful, source{Offer: offer, old: slices.DeleteFunc(oldPeers{complete, all}, isEmpty)})
		case end == peerask.Silence && doubtful == nil:
			return nil, errSilence
		}
	}
	return doubtful, nil
}

// findOldGroup counts the services in a group.
func (x *filler) findOldGroup(ctx context.Context, series, group string) (oldGroup, peerask.Ending, error) {
	g := oldGroup{
		nc: x.JS.Conn(), bucket: x.Bucket, subject: peerask.Subject(x.Bucket, series, x.f.LogCreated(), group),
		tables: x.keptPatterns(),
	}
	answers, end, err := g.ask(ctx, &kept.Question{Keys: []string{x.scope[0] + "-"}})
	g.services = len(answers)
	return g, end, err
}

// ask returns the answers of all services, without the refusals.
func (o oldGroup) ask(ctx context.Context, q *kept.Question) (answers []kept.Answer, _ peerask.Ending, _ error) {
	asked := rowQuestion(o.nc, o.bucket, o.subject, q, o.tables)
	if o.services == 0 {
		asked.window = offerWindow
	} else {
		asked.patience = pageTimeout
	}
	end, err := asked.ask(ctx, func(text []byte) bool {
		var answer kept.Answer
		// A newer node in the same group is only as good if it has missed nothing.
		if json.Unmarshal(text, &answer) == nil && answer.Error == "" && !(answer.Offers && answer.Incomplete) {
			answers = append(answers, answer)
		}
		return len(answers) == o.services && o.services > 0
	})
	return answers, end, err
}

// page returns the rows as of the revision q.AsOf. They come with their values, whatever q says.
func (o oldPeers) page(ctx context.Context, q *kept.PageQuestion) (*kept.Page, error) {
	var answers []kept.Answer
	for _, g := range o {
		more, _, err := g.ask(ctx, &kept.Question{Old: kept.Old{UpTo: q.AsOf}, Prefix: q.Prefix, After: q.After})
		if err != nil {
			return nil, err
		}
		if len(more) < g.services {
			return nil, errPeerGone
		}
		answers = append(answers, more...)
	}

	page := &kept.Page{Settled: q.AsOf, Cursor: q.AsOf}
	inOrder := func(key string) string { return string(store.AppendKey(nil, store.SpaceData, key)) }
	newest := map[string]int{} // positions in page.Rows
	for _, answer := range answers {
		if answer.Last != "" && (page.Last == "" || inOrder(answer.Last) < inOrder(page.Last)) {
			page.Last = answer.Last
		}
		for _, row := range answer.Rows {
			if i, isKnown := newest[row.Key]; !isKnown {
				newest[row.Key], page.Rows = len(page.Rows), append(page.Rows, kept.PageRow{Row: row})
			} else if row.Revision > page.Rows[i].Revision {
				page.Rows[i].Row = row
			}
		}
	}
	return page, nil
}
