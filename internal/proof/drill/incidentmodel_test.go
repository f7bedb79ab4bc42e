//go:build unix

package drill

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"

	routesv1 "github.com/typedfold/fold/examples/routes/gen/routes/v1"
	"github.com/typedfold/fold/examples/routes/gen/routes/v1/routesv1fold"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/runtime/kv"
)

// This file has the writers of an incident, and the model of who has which of their changes.

// model records the acknowledged changes. Read it only while no other goroutine writes.
type model struct {
	// writing is held during a write, so that the changes are numbered in the bucket's order.
	writing sync.Mutex
	// history has the changes of each key. They are numbered from 1 to changes.
	history map[string][]change
	changes int
	// certain has each key's last change that needs no recovery: the bucket has not lost it, or has got it back.
	certain map[string]change
	// backedUp is what the backup has, which was taken after backedUpTo changes.
	backedUp   map[string]change
	backedUpTo int
	// evictedTo is the number of changes that the bucket's limit may have evicted.
	evictedTo int
	// lostAt is the number of changes before the last incident.
	lostAt int
	// isLost is true from an incident until the fleet goes on to the next.
	isLost bool
}

// memberModel is what the model knows of a node.
type memberModel struct {
	// has is each key's last good change in the store before the incident, and had the number of changes until then.
	has map[string]change
	had int
	// isAhead is true if the store has changes that the bucket has lost, so that its node stops applying updates.
	isAhead bool
	// wasFollowing is true if the node was following the bucket when that was lost.
	wasFollowing bool
	// lost has the store's changes that a recovery has rightly gone without, since it could not know of them.
	lost map[string]change
	// mayWarn is true if the node has ever lost a change.
	mayWarn bool
}

// change is a write, or a delete if the origin is "". The zero value means that a key has no change.
type change struct {
	number int
	origin string
}

// rejectedValue is a value that no node can decode. It is also the origin of its change.
const rejectedValue = "\xff\xff"

func (c change) isRejected() bool { return c.origin == rejectedValue }

func (c change) String() string {
	if c.number == 0 {
		return "no change"
	}
	return fmt.Sprintf("change %d (%q)", c.number, c.origin)
}

var originPattern = regexp.MustCompile(`origin-\d+:80`)

func originOf(value []byte) string {
	if string(value) == rejectedValue {
		return rejectedValue
	}
	return string(originPattern.Find(value))
}

func keyOf(tenant, domain string) string {
	return routesv1fold.RouteKey{Tenant: tenant, Domain: domain}.String()
}

// apply makes a change with write, which gets an origin that no other change has, and returns the one that it has used.
func (in *incident) apply(tenant, domain string, write func(ctx context.Context, origin string) (string, error)) error {
	in.writing.Lock()
	defer in.writing.Unlock()
	ctx, cancel := context.WithTimeout(context.Background(), testkit.Patience)
	defer cancel()

	key := keyOf(tenant, domain)
	origin, err := write(ctx, fmt.Sprintf("origin-%d:80", in.changes+1))
	if err != nil {
		return fmt.Errorf("change %s: %w", key, err)
	}

	in.changes++
	c := change{in.changes, origin}
	in.history[key] = append(in.history[key], c)
	in.certain[key] = c
	if domain != hotDomain && !strings.HasPrefix(domain, "large") {
		in.Logf("%s gets %v", key, c)
	}
	return nil
}

// put writes a row whose value is larger by some bytes. Any goroutine may call it.
func (in *incident) put(tenant, domain string, padding int) error {
	return in.apply(tenant, domain, func(ctx context.Context, origin string) (string, error) {
		route := &routesv1.Route{Tenant: tenant, Domain: domain, Origin: origin + strings.Repeat("/", padding)}
		_, err := routesv1fold.NewRouteWriter(in.bucket).Put(ctx, route)
		return origin, err
	})
}

// remove deletes a row. Any goroutine may call it.
func (in *incident) remove(tenant, domain string) error {
	return in.apply(tenant, domain, func(ctx context.Context, _ string) (string, error) {
		key := routesv1fold.RouteKey{Tenant: tenant, Domain: domain}
		return "", routesv1fold.NewRouteWriter(in.bucket).Delete(ctx, key)
	})
}

func (in *incident) write(tenant, domain string)  { testkit.Must(in, in.put(tenant, domain, 0)) }
func (in *incident) delete(tenant, domain string) { testkit.Must(in, in.remove(tenant, domain)) }

// writeRejected writes a value that the nodes reject. They go on serving the key's last good value, if they have one.
func (in *incident) writeRejected(tenant, domain string) {
	testkit.Must(in, in.apply(tenant, domain, func(ctx context.Context, _ string) (string, error) {
		_, err := in.bucket.Put(ctx, keyOf(tenant, domain), []byte(rejectedValue), kv.PutOptions{})
		return rejectedValue, err
	}))
}

const (
	// hotDomain is the row of each tenant that the busy writer overwrites.
	hotDomain = "hot"
	// bystander is a tenant that is in no node's prefix.
	bystander = "initech"
)

var tenants = []string{"acme", "globex", bystander}

// startWriter overwrites a row of each tenant in turn, until stopWriter is called.
func (in *incident) startWriter() {
	in.stopWriter()
	stop, done := make(chan struct{}), make(chan struct{})
	in.stopWriter = sync.OnceFunc(func() {
		close(stop)
		<-done
	})
	in.Cleanup(in.stopWriter)

	go func() {
		defer close(done)
		tick := time.NewTicker(250 * time.Millisecond)
		defer tick.Stop()
		for i := 0; ; i++ {
			if err := in.put(tenants[i%len(tenants)], hotDomain, 0); err != nil {
				in.Errorf("the busy writer has failed: %v", err)
				return
			}
			select {
			case <-stop:
				return
			case <-tick.C:
			}
		}
	}()
}

// noteApplied records that a node has applied all changes.
func (in *incident) noteApplied(m *member) {
	m.had = in.changes
	clear(m.has)

	// Whether a node has a rejected key's last good value depends on when and how it was first filled.
	served := in.served(m)
	for key, c := range in.certain {
		if !m.covers(key) {
			continue
		}
		if !c.isRejected() {
			m.has[key] = c
		} else if served[key] != "" {
			i := slices.IndexFunc(in.history[key], func(c change) bool { return c.origin == served[key] })
			m.has[key] = in.history[key][i]
		}
	}
}

func (in *incident) noteBackup() {
	stored := in.stored()
	in.backedUp = maps.Clone(in.certain)
	isEvicted := func(key string, c change) bool { return c.number <= in.evictedTo && stored[key] == "" }
	maps.DeleteFunc(in.backedUp, isEvicted)
	in.backedUpTo = in.changes
}

// noteLoss records that the bucket is about to lose all changes that the backup lacks, or all if it is not restored.
func (in *incident) noteLoss() {
	in.isLost = true
	in.lostAt = in.changes
	in.certain = map[string]change{}
	keptTo := 0
	if in.kind == restored {
		in.certain = maps.Clone(in.backedUp)
		keptTo = in.backedUpTo
	}

	for _, m := range in.members {
		m.isAhead = m.isAhead || m.had > keptTo
		m.wasFollowing = m.db != nil && !m.isCut
		in.Logf("%s has had %d changes, and is following: %t", m.name, m.had, m.wasFollowing)
	}
}

// noteRecovered records that all running nodes have recovered all changes.
func (in *incident) noteRecovered() {
	stored := in.stored()
	for key := range in.history {
		if stored[key] != rejectedValue {
			in.certain[key] = in.newest(key, in.members)
		}
	}
	for _, m := range in.running() {
		m.isAhead = false
	}
	in.isLost = false
}

// storesFor returns the nodes whose stores a region's recovery can use. After an eviction, each region recovers by
// itself.
func (in *incident) storesFor(r *region) []*member {
	return where(in.members, func(m *member) bool { return in.kind != evicted || m.region == r })
}

func byNumber(a, b change) int { return cmp.Compare(a.number, b.number) }

// newest returns the last good change of a key that is certain, or that one of the stores had before the incident.
func (in *incident) newest(key string, stores []*member) change {
	all := []change{{}}
	if c := in.certain[key]; !c.isRejected() {
		all = append(all, c)
	}
	for _, m := range stores {
		all = append(all, m.has[key])
	}
	return slices.MaxFunc(all, byNumber)
}

// isHidden reports whether a restored bucket has a rejected value that came after a change. That value may stay.
func (in *incident) isHidden(key string, c change) bool {
	return in.certain[key].isRejected() && in.certain[key].number > c.number
}

// mayLack reports whether a node may serve no row in place of a change, since it has only ever seen a rejected value.
func (in *incident) mayLack(m *member, key string, c change, served string) bool {
	return served == "" && in.isHidden(key, c) && m.has[key] != c
}

// isStored reports whether an origin in the bucket is right for a change.
func (in *incident) isStored(key string, c change, origin string) bool {
	mayBeEvicted := origin == "" && in.limit == overfull
	return origin == c.origin || origin == rejectedValue && in.isHidden(key, c) || mayBeEvicted
}
