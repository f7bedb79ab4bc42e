package eviction

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/typedfold/fold/internal/testkit"
	lifev1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/life/v1"
	"github.com/typedfold/fold/internal/testkit/foldtest/gen/life/v1/lifev1fold"
)

// writeTime bounds a write through a node.
const writeTime = 20 * time.Second

var itemPadding = strings.Repeat("x", 600)

// premise is what a conditional write has taken its key's row to be.
type premise struct {
	pod *pod
	// stamp is empty for no row.
	stamp string
	began time.Time
}

func (r *rollout) newStamp() string { return fmt.Sprint("v", r.stamps.Add(1)) }

// publish writes as a program without a fold does. Only a stopped server keeps it from writing.
func (r *rollout) publish(key, value string, header nats.Header) {
	m := &nats.Msg{Subject: "$KV." + r.origin() + "." + key, Data: []byte(value), Header: header}
	_, err := r.js.PublishMsg(r.ctx, m)
	testkit.Must(r.t, err)
}

func (r *rollout) put(key string, header nats.Header) {
	value := fmt.Sprintf(`{"stamp":%q,"padding":%q}`, r.newStamp(), itemPadding)
	if areaOf(key) == leftArea {
		value = fmt.Sprintf(`{"stamp":%q}`, r.newStamp())
	}
	r.publish(key, value, header)
}

func (r *rollout) delete(key string) { r.publish(key, "", nats.Header{"KV-Operation": {"DEL"}}) }

func (r *rollout) writeFirstRows() {
	for _, area := range allAreas {
		for _, ids := range [][]string{coldIDs, warmIDs[:4]} {
			for _, id := range ids {
				r.put(area+id, nil)
			}
		}
	}
}

// writeSome makes the writes of one tick.
func (r *rollout) writeSome() {
	d := r.dice
	happens := func() bool { return d.Float64() < r.pace }

	if r.config.DiscardOld { // the fillers belong to no table, and the bucket evicts each before its key comes again
		r.fillers++
		filler := strings.Repeat("x", int(rolloutBytes*tick/turnover))
		r.publish(fmt.Sprint("filler.", r.fillers%32), filler, nil)
	}
	if happens() {
		r.put(itemAreas[0]+hotID, nil)
	}
	if r.config.MarkerTTL > 0 && happens() && d.oneIn(3) {
		r.put(oneOf(d, allAreas...)+expiryID, nats.Header{"Nats-TTL": {rowTTL.String()}})
	}

	key := oneOf(d, allAreas...) + oneOf(d, warmIDs...)
	switch {
	case !happens():
	case d.oneIn(3):
		r.delete(key)
	default:
		r.put(key, nil)
	}

	if len(r.pods) > 0 && happens() {
		p := oneOf(d, r.pods...)
		if key := oneOf(d, p.areas...) + oneOf(d, warmIDs...); p.writes(key) {
			items := p.process.items
			r.background.Go(func() { _ = r.mutate(p, items, key) }) // the ledger has the outcome
		}
	}
}

// probe tries to create evicted rows through a node that has just started or come back. It prefers those that the node
// lacks. A create that is refused leaves the row evicted.
func (r *rollout) probe(p *pod) {
	if r.isQuiet {
		return
	}

	var lacked, served []string
	for _, key := range r.ledger.keys {
		switch v := r.ledger.latest(key); {
		case v.evicted.IsZero() || v.stamp == "" || !p.writes(key):
		case p.rows[key] == "":
			lacked = append(lacked, key)
		default:
			served = append(served, key)
		}
	}

	for _, keys := range [][]string{lacked, served} {
		if len(keys) == 0 {
			continue
		}
		items, item := p.process.items, r.newItem(oneOf(r.dice, keys...), premise{pod: p, began: time.Now()})
		r.background.Go(func() {
			ctx, cancel := context.WithTimeout(r.ctx, writeTime)
			defer cancel()
			_, _ = items.Create(ctx, item) // the ledger has the outcome
		})
	}
}

// newItem returns a row with a new stamp, and remembers what its write rests on.
func (r *rollout) newItem(key string, on premise) *lifev1.Item {
	k := testkit.Value(lifev1fold.ParseItemKey(key))
	item := &lifev1.Item{Group: k.Group, Id: k.ID, Stamp: r.newStamp(), Padding: itemPadding}
	r.premises.Store(item.GetStamp(), on)
	return item
}

func (r *rollout) mutate(p *pod, items *lifev1fold.ItemReadWriter, key string) error {
	ctx, cancel := context.WithTimeout(r.ctx, writeTime)
	defer cancel()

	began := time.Now()
	replace := func(old *lifev1.Item, _ bool) (*lifev1.Item, error) {
		return r.newItem(key, premise{pod: p, stamp: old.GetStamp(), began: began}), nil
	}
	_, err := items.Mutate(ctx, testkit.Value(lifev1fold.ParseItemKey(key)), replace)
	return err
}
