package restore

import (
	"context"
	"crypto/sha256"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/typedfold/fold/internal/fold/journal"
	"github.com/typedfold/fold/internal/fold/recovery/shares"
	"github.com/typedfold/fold/internal/fold/write/plan"
	"github.com/typedfold/fold/internal/kv/bulk"
	"github.com/typedfold/fold/internal/kv/eviction"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/protocol"
	"github.com/typedfold/fold/runtime/store"
)

// Options select the keys of a restore.
type Options struct {
	// Scope is the store's, and Prefix narrows it.
	Scope  kv.Scope
	Prefix string
	// Takes, if it is set, selects among the keys with the prefix.
	Takes func(key string) bool
	// Overwrite is as in Decide.
	Overwrite bool
	// Site is set if the bucket is the origin of the mirror that the operator has named.
	Site *Site

	// forSwitch is true if all nodes switch to the bucket next, whatever their tables. See CompareShare.
	forSwitch bool
}

// Comparison is a store and a listing of its bucket. It holds the bucket's keys in memory, and no values.
type Comparison struct {
	// Log is the bucket's state before the listing.
	Log kv.LogInfo
	// Unrelated is true if the bucket is not the one that the store has followed, and has none of its messages.
	Unrelated bool

	source   *source
	options  Options
	listed   map[string]*message
	unstored []string // the keys that have a value in the bucket and no row in the store, in order
	began    time.Time
	newLog   int64 // as in IsLater
	// maySkip is true if the store may have followed a mirror of the bucket. A mirror can skip writes, so a key that
	// the store lacks need not have been deleted.
	maySkip bool
	// vouched has the keys of Share.Vouch, and later those of Share.Continue.
	vouched, later map[string]bool
}

// message is a key's last message in the bucket. The zero value means that there is none.
type message struct {
	at            protocol.Moment
	ttl           time.Duration
	digest        [sha256.Size]byte
	op            kv.Op
	owned, stored bool
	isBurial      bool
	// The store's journal has a delete or a purge of this value.
	deleted, purged bool
	// skipped is true if the journal shows that the store has never had this value.
	skipped bool
}

func digestOf(value []byte, contentType string) [sha256.Size]byte {
	sum := sha256.Sum256(value)
	return sha256.Sum256(append(sum[:], contentType...))
}

// Step is the verdict for one key.
type Step struct {
	Key     string
	Verdict Verdict
	// Rejected is true if the store has rejected the key's newest value. Expired is true if its value is too old to be written.
	Rejected, Expired bool
	// OutlivesTTL is true if the store's value has a TTL, and its table keeps expired rows.
	OutlivesTTL bool
	// Rewritten is true if the bucket has the value of a lasting row in a later message, as after an earlier restore.
	Rewritten bool

	last  *message
	value plan.Value // for Add and Change
	// mayBeDeleted is true if the store has either deleted the bucket's value, or followed a mirror that skipped it.
	mayBeDeleted bool
	// contested is set if another node may serve a newer row than the one that the step writes.
	contested *shares.Contested
}

// Compare lists the bucket. s must stay open and unchanged while the result is used.
func Compare(ctx context.Context, s store.Store, b kv.Bucket, o Options) (*Comparison, error) {
	name := b.Name()
	if o.Site != nil {
		name = o.Site.Mirror.Name()
	}
	src, err := readSource(ctx, s, name)
	if err != nil {
		return nil, err
	}
	c := &Comparison{source: src, options: o, listed: map[string]*message{}, began: time.Now()}
	if c.Log, err = b.Info(ctx); err != nil {
		return nil, err
	}
	if err := c.list(ctx, b); err != nil {
		return nil, fmt.Errorf("list bucket %q: %w", b.Name(), err)
	}
	return c, c.match(ctx)
}

// Tables returns the key patterns within which the restore deletes.
func (c *Comparison) Tables() []string {
	patterns := []string{}
	for _, t := range c.source.tables {
		patterns = append(patterns, t.Pattern)
	}
	return patterns
}

func (c *Comparison) selects(key string) bool {
	return strings.HasPrefix(key, c.options.Prefix) && !kv.Reserved(key) && (c.options.Takes == nil || c.options.Takes(key))
}

func (c *Comparison) list(ctx context.Context, b kv.Bucket) error {
	listing := bulk.Listing{Scope: c.options.Scope}
	if c.Log.Created.UnixNano() == c.source.log { // otherwise any key may have to show that the bucket is the store's
		listing = bulk.Within(c.options.Scope, c.options.Prefix, "")
	}
	return plan.List(ctx, b, listing, func(key string, s plan.Stored) {
		m := &message{at: protocol.Moment{Revision: s.Revision, UnixNano: s.UnixNano}, op: s.Op, isBurial: s.IsBurial}
		if s.Exists() {
			m.ttl, m.digest, m.owned = s.TTL, digestOf(s.Bytes, s.ContentType), c.source.rulesOf(key).owned(s.Bytes)
		}
		c.listed[strings.Clone(key)] = m
	})
}

func momentOf(r store.Record) protocol.Moment {
	return protocol.Moment{Revision: r.Version.Seq(), UnixNano: r.UnixNano}
}

// match finds the keys that the store lacks. It returns an error if the bucket only shares its name with the store's.
func (c *Comparison) match(ctx context.Context) error {
	var related, selected bool
	head := &c.source.head
	err := store.EachRow(ctx, c.source, c.options.Scope, func(key string, r store.Record) (bool, error) {
		head.UnixNano = max(head.UnixNano, r.UnixNano)
		selected = selected || c.selects(key)
		if m := c.listed[key]; m != nil {
			m.stored = true
			related = related || m.at == momentOf(r)
		}
		return true, nil
	})
	if err != nil {
		return err
	}
	c.placeLog()
	if err := c.checkEnvironment(ctx, related); err != nil {
		return err
	}
	for key, m := range c.listed {
		if m.op == kv.OpPut && !m.stored && c.selects(key) && c.copies(key) {
			c.unstored = append(c.unstored, key)
		}
	}
	slices.Sort(c.unstored)
	if c.options.Prefix != "" && !selected && len(c.unstored) == 0 {
		return &refusal{fmt.Sprintf("no key in the store's scope begins with %q", c.options.Prefix), "check the prefix; `fold rows DIR --keys` shows the store's keys"}
	}
	return nil
}

func (c *Comparison) ofAnotherBucket() error {
	why := fmt.Sprintf("the store is of another bucket %q: this one has none of its messages, "+
		"and was created at %s, before the store's last write at %s",
		c.Log.Bucket, journal.Stamp(c.Log.Created.UnixNano()), journal.Stamp(c.source.head.UnixNano))
	return &refusal{why, "check --server and the servers' clocks; fold put-back copies rows to any bucket"}
}

// Each calls f for the store's rows, and then for the keys that only the bucket has. Every call of Each has the same verdicts.
func (c *Comparison) Each(ctx context.Context, f func(Step) error) error {
	err := store.EachRow(ctx, c.source, c.options.Scope, func(key string, r store.Record) (bool, error) {
		if !c.selects(key) {
			return true, nil
		}
		s, err := c.stepOfRow(key, r)
		if err != nil {
			return false, fmt.Errorf("key %q: %w", key, err)
		}
		return true, f(s)
	})
	if err != nil {
		return err
	}
	for _, key := range c.unstored {
		m, rules := c.listed[key], c.source.rulesOf(key)
		k := c.describe(m, c.headFor(m, rules), rules)
		mayBeEvicted := m.at.Revision <= c.source.doubt
		isUnsettled := m.at.Revision > c.source.head.Revision
		mayBeSkipped := (c.maySkip || isUnsettled) && !m.deleted
		k.Doubt = mayBeEvicted || mayBeSkipped

		s := Step{Key: key, Verdict: c.decide(key, k), last: m, mayBeDeleted: !mayBeEvicted && !m.skipped}
		if err := f(s); err != nil {
			return err
		}
	}
	return nil
}

// headFor returns the point after which a value that the store lacks counts as later. Between the settled revision and
// the cursor, the store has either deleted the value or skipped it, and only its journal tells which. That is not worth
// an operator's time for a value that ends by itself.
func (c *Comparison) headFor(m *message, r rules) protocol.Moment {
	head := c.source.head
	expires := !r.keeps && (m.ttl > 0 || c.Log.Retention.MaxAge > 0)
	endsByItself := m.owned || expires
	if m.deleted || !endsByItself {
		head.Revision = c.source.Cursor().Revision()
	}
	return head
}

// EachChange calls f with each write. Its value is valid until f returns.
func (c *Comparison) EachChange(ctx context.Context, f func(plan.Change) error) error {
	return c.Each(ctx, func(s Step) error {
		change := plan.Change{Key: s.Key, Old: plan.Stored{Op: s.last.op, Revision: s.last.at.Revision}}
		switch s.Verdict {
		case Add:
			change.Kind, change.New = plan.Add, s.value
		case Change:
			change.Kind, change.New = plan.Update, s.value
		case Delete:
			change.Kind = plan.Delete
			change.Purge = s.last.purged
		default:
			return nil
		}
		return f(change)
	})
}

// describe returns the bucket's side of a key. The marker of a value that has aged out is nobody's write.
func (c *Comparison) describe(m *message, known protocol.Moment, r rules) Key {
	return Key{
		Present:     m.op == kv.OpPut,
		BucketOwned: m.owned,
		InTable:     r.inTable || c.options.forSwitch, // a node stores the keys of other programs' tables too
		Later:       m.op != kv.OpAgedOut && IsLater(m.at, known, c.newLog),
	}
}

func (c *Comparison) decide(key string, k Key) Verdict {
	if !c.copies(key) {
		return Outside
	}
	v := Decide(k, c.options.Overwrite)
	if v != Same && kv.WritableKey(key) != nil { // published to the bucket's subject directly
		return Outside
	}
	return v
}

func (c *Comparison) stepOfRow(key string, r store.Record) (s Step, err error) {
	m, rules, known := c.listed[key], c.source.rulesOf(key), momentOf(r)
	if m == nil {
		m = &message{}
	}
	if known.Revision == 0 || known.UnixNano == 0 {
		known = c.source.head
	}
	k := c.describe(m, known, rules)
	// A burial shows that the key was given a TTL, perhaps after this value.
	outlivesTTLs := rules.keeps && !c.source.ending.Ends(key, eviction.ShortestTTL)
	isBuried := m.isBurial && !outlivesTTLs && IsLater(m.at, known, c.newLog)
	k.Later = k.Later || c.later[key] || isBuried
	if c.vouched[key] {
		r.Rejected = false
		rules.keeps = rules.keeps || !rules.inTable
	}
	s = Step{Key: key, last: m, Rejected: r.Rejected}
	if r.Rejected {
		k.Equal = m.digest == digestOf(r.Value, r.ContentType) // nodes with a newer schema may accept it
		newest := r.Version
		var ok bool
		if r, ok, err = c.source.accepted(key); err != nil {
			return s, err
		}
		s.Rejected = !ok || r.Version != newest // a withheld value may be the newest one
		if s.Rejected && !k.Equal && !k.Later && c.options.forSwitch {
			s.contested = &shares.Contested{
				Key: strings.Clone(key), Newest: newest.Seq(), Accepted: r.Version.Seq(), Rejected: true,
			}
		}
		if !ok || s.Rejected && k.Equal {
			k.Doubt = true
			s.Verdict = c.decide(key, k)
			return s, nil
		}
	}
	ttl, err := store.TTLOf(c.source, key, r.Version.Seq())
	if err != nil {
		return s, err
	}
	rules.keeps = rules.keeps && !c.source.ending.Ends(key, ttl)
	expires := c.expiry(r, ttl, rules)
	s.Expired = !expires.IsZero() && !expires.After(c.began)
	s.OutlivesTTL = ttl > 0 && rules.keeps
	s.value = plan.Value{Bytes: r.Value, ContentType: r.ContentType}
	if !expires.IsZero() {
		expires = time.Unix(0, r.UnixNano).Add(ttl) // by the server's clock
	}
	s.value.Restore(ttl, expires, c.Log)

	// An earlier write of the same bytes would expire at another time.
	renewed := !k.Later && m.at.UnixNano < r.UnixNano && (m.ttl > 0 || ttl > 0 || c.Log.Retention.MaxAge > 0)
	k.Equal = m.digest == digestOf(r.Value, r.ContentType) && !renewed
	k.StoreOwned = rules.owned(r.Value)
	k.Wanted = !s.Expired && !k.StoreOwned
	s.Rewritten = k.Equal && k.Later && !k.StoreOwned && expires.IsZero()

	isAging := k.Equal && m.ttl == 0 && !k.StoreOwned && c.agesOutSoon(m.at.UnixNano)
	if isAging && rules.keeps {
		k.Equal = false
		k.Later = false
	}
	mayBeKept := !rules.inTable && !rules.keeps && (isAging || (s.Expired && !k.Later))
	if mayBeKept && c.options.forSwitch {
		s.contested = &shares.Contested{Key: strings.Clone(key), Newest: r.Version.Seq()}
	}
	s.Verdict = c.decide(key, k)
	return s, nil
}

// expiry returns when a row ends, by the local clock, or zero for never.
func (c *Comparison) expiry(r store.Record, ttl time.Duration, rules rules) time.Time {
	if ttl == 0 {
		ttl = c.Log.Retention.MaxAge
	}
	if rules.keeps || ttl <= 0 || r.UnixNano == 0 {
		return time.Time{}
	}
	at := time.Unix(0, r.UnixNano).Add(ttl)
	if c.Log.ServerTime.IsZero() {
		return at
	}
	return c.began.Add(at.Sub(c.Log.ServerTime))
}
