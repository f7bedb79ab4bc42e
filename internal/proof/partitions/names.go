package partitions

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/internal/proof/partitions/judge"
	gatewayv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/gateway/v1"
	"github.com/typedfold/fold/internal/testkit/foldtest/gen/gateway/v1/gatewayv1fold"
)

const (
	// nameCount is the number of names that the clients contend for.
	nameCount = 6
	// nameTTL is the shortest one, so that the sessions of a server that is cut off end during the partition.
	nameTTL = 3 * time.Second

	twoHolders judge.Rule = "two holders"
)

// names is the workload Names. It judges itself, since the stream does not show when a holder's context has ended.
type names struct {
	bucketLoad
	clients []gatewayv1fold.ClaimWriter

	mu       sync.Mutex
	holders  map[int]context.Context
	overlaps []judge.Finding
}

// A Create holds one name for as long as its call may last. A Put holds each for a moment, so it fails while any name
// is stranded.
func (n *names) pace() pace {
	verbs := []judge.Verb{judge.Put, judge.Create, judge.Create, judge.Create}
	return pace{clients: size + 1, every: 300 * time.Millisecond, inFlight: 3, verbs: verbs}
}

func (n *names) start(ctx context.Context, w *world) error {
	if err := n.create(ctx, w.admins[0], 0); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	n.holders = map[int]context.Context{}
	for range n.pace().clients {
		db, err := openNode(ctx, w, &n.bucketLoad, gatewayv1fold.Names)
		if err != nil {
			return err
		}
		var session *fold.Session
		if session, err = db.StartSession(nameTTL, nil); err != nil {
			return err
		}
		n.clients = append(n.clients, db.With(session).Claim.ClaimWriter)
	}
	return nil
}

func (n *names) call(ctx context.Context, client int, verb judge.Verb, r *rand.Rand) *judge.Call {
	c := n.begin(n.clientName(client), verb, r)
	var err error
	if verb == judge.Create {
		err = n.hold(ctx, client, r.IntN(nameCount), ctx.Done())
	}
	for name := 0; verb == judge.Put && name < nameCount && err == nil; name++ {
		err = n.hold(ctx, client, name, nil)
	}
	n.finish(c, err)
	return c
}

// hold takes a name, and releases it after until, or at once if that is nil.
func (n *names) hold(ctx context.Context, client, name int, until <-chan struct{}) error {
	row := &gatewayv1.Claim{Host: fmt.Sprint("h", name, ".example"), Node: n.clientName(client)}
	held, release, err := n.clients[client].Hold(ctx, row)
	if err != nil {
		return err
	}
	defer release()

	n.mu.Lock()
	if other := n.holders[name]; other != nil && other.Err() == nil && held.Err() == nil {
		detail := fmt.Sprintf("at %v, %s has got %s while another call holds it", n.now(), row.Node, row.Host)
		n.overlaps = append(n.overlaps, judge.Finding{Rule: twoHolders, Detail: detail})
	}
	if held.Err() == nil {
		n.holders[name] = held
	}
	n.mu.Unlock()

	if until != nil {
		select {
		case <-until:
		case <-held.Done():
		}
	}
	return nil
}

func (*names) entries([]message) ([]judge.Entry, error) { return nil, nil }
