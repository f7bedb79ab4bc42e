package heal

import (
	"context"
	"encoding/json"
	"slices"

	"github.com/nats-io/nats.go"

	"github.com/typedfold/fold/internal/follow/follower"
	"github.com/typedfold/fold/internal/follow/kept"
	"github.com/typedfold/fold/runtime/store"
)

// This file gets rows from the nodes of release 987aa549, so that a rolling upgrade on empty disks keeps them. Those
// nodes make no offer, and answer only a kept.Question. The node of another service may answer that it has no rows
// although the others do, so a page is the sum of the answers of all services.

// oldPeers are the nodes of that release in one group.
type oldPeers struct {
	nc              *nats.Conn
	bucket, subject string
	tables          []string
	// services is how many nodes answer each question.
	services int
}

// findOldPeers returns the best group whose scope covers that of the node, if it has a member. It asks those with a
// doubt only if orAny is true.
func (x *filler) findOldPeers(ctx context.Context, a *follower.Attempt, orAny bool) ([]source, error) {
	groups := []string{rowsOfComplete}
	if orAny {
		groups = append(groups, rowsOfAny)
	}

	for _, group := range groups {
		for _, series := range slices.Compact([]string{seriesKey(x.Bucket, x.f.Scope()), x.Bucket}) {
			old := &oldPeers{
				nc: x.JS.Conn(), bucket: x.Bucket, subject: subjectOf(x.Bucket, series, x.f.LogCreated(), group),
				tables: x.keptPatterns(),
			}
			answers, end, err := old.ask(ctx, &kept.Question{Keys: []string{x.scope[0] + "-"}})
			switch {
			case err != nil:
				return nil, err
			case end == silence && group == rowsOfAny:
				return nil, errSilence
			case len(answers) == 0:
				continue
			}

			offer := &kept.Offer{Prefixes: x.scope}
			if group == rowsOfAny {
				offer.Missed = kept.Missed{}.Lose(0, a.AsOf)
			}
			old.services = len(answers)
			return []source{{Offer: offer, old: old}}, nil
		}
	}
	return nil, nil
}

// ask returns the answers of all services, without the refusals.
func (o *oldPeers) ask(ctx context.Context, q *kept.Question) (answers []kept.Answer, _ ending, _ error) {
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
func (o *oldPeers) page(ctx context.Context, q *kept.PageQuestion) (*kept.Page, error) {
	answers, _, err := o.ask(ctx, &kept.Question{Old: kept.Old{UpTo: q.AsOf}, Prefix: q.Prefix, After: q.After})
	if err != nil {
		return nil, err
	}
	if len(answers) < o.services {
		return nil, errPeerGone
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
