package plan

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/typedfold/fold/internal/fold/sessions"
	"github.com/typedfold/fold/internal/fold/write/gate"
	"github.com/typedfold/fold/internal/kv/bucket"
	"github.com/typedfold/fold/internal/kv/bulk"
	"github.com/typedfold/fold/internal/row/rowcodec"
	"github.com/typedfold/fold/internal/store/capability"
	"github.com/typedfold/fold/runtime/kv"

	foldv1 "github.com/typedfold/fold/gen/go/fold/v1"
)

const (
	// Keys are read one by one if they are at most fewKeys, or if the bucket has listedPerRead times as many.
	fewKeys, listedPerRead = 32, 50
	// maxFilters limits the prefixes of a listing, since the server compares each pair of them. It also passes over the
	// other keys, so more than maxListings cost as much as one listing of the prefixes' common part.
	maxFilters, maxListings = 256, 4
	// progressEvery is the number of keys between calls of Request.Progress.
	progressEvery = 1000
)

// comparison is the state of Make.
type comparison struct {
	*wanted
	plan   *Plan
	stored []Stored          // of each wanted row
	others map[string]Stored // the keys that are under a pruned prefix, have a wanted unique value, or are twins of a wanted row
	kept   Kept              // may be nil
	found  map[string]bool   // Read.Found, for kept
}

// Make reads the bucket, or a mirror's origin, and returns the differences. It writes no row, and retains the rows'
// values.
func Make(ctx context.Context, b kv.Bucket, r Request) (*Plan, error) {
	w, err := newWanted(r)
	if err != nil {
		return nil, err
	}
	ctx = bucket.ForWrite(ctx)
	if b, err = bulk.OriginOf(ctx, b); err != nil {
		return nil, err
	}
	c := &comparison{wanted: w, plan: &Plan{bucket: b, has: capability.OfBucket(b), request: r, validate: r.Validate}}
	err = c.read(ctx)
	for n := 1; n < attempts && errors.Is(err, kv.ErrWatchLost) && pause(ctx, n) == nil; n++ {
		err = c.read(ctx)
	}
	if err != nil {
		return nil, fmt.Errorf("read the rows to compare: %w", err)
	}
	for _, p := range r.Prune {
		c.plan.shares = append(c.plan.shares, LargeChangeError{Prefix: p.Text, Empty: true})
	}
	c.plan.shares = append(c.plan.shares, LargeChangeError{})
	c.findSpared()
	for i := range r.Rows {
		c.compareWanted(i)
	}
	for key, s := range c.others {
		c.compareOther(key, s)
	}
	if err := c.err(); err != nil {
		return nil, err
	}
	slices.Sort(c.plan.Owned)
	return c.plan, c.plan.arrange(ctx)
}

// read fills stored and others.
func (c *comparison) read(ctx context.Context) (err error) {
	p := c.plan
	c.stored, c.others, c.found = make([]Stored, len(c.Rows)), map[string]Stored{}, map[string]bool{}
	var r reading
	if c.dependsOnOneKey() {
		r, err = c.readOne(ctx)
	} else {
		r, err = c.readMany(ctx)
	}
	if err != nil {
		return err
	}

	// A row that seems to be as wanted gets no write, whose condition would expose a stale read.
	if err := confirmEach(ctx, p.bucket, r.keys, r.found, r.during, func(int) bool { return true }); err != nil {
		return err
	}
	for i, key := range r.keys {
		c.note(key, r.found[i])
	}
	return c.addKept(ctx, r.prefixes, r.keys)
}

// reading holds the prefixes that were listed, and the keys that were read one by one.
type reading struct {
	prefixes, keys []string
	found          []Stored
	during         bucket.Span
}

func (r *reading) readKeys(ctx context.Context, b kv.Bucket) (err error) {
	began := time.Now()
	r.found, err = readEach(ctx, b, r.keys)
	r.during = bucket.Since(began)
	return err
}

// readLog sets Plan.Log and kept.
func (c *comparison) readLog(ctx context.Context) (err error) {
	p := c.plan
	if p.Log, err = readOriginLog(ctx, p.bucket, "plan"); err != nil {
		return err
	}
	if c.Kept != nil {
		c.kept = c.Kept(ctx, p.Log)
	}
	return nil
}

func (c *comparison) readMany(ctx context.Context) (r reading, err error) {
	if err := c.readLog(ctx); err != nil {
		return r, err
	}
	r.prefixes, r.keys = c.toRead(ctx)
	if err := r.readKeys(ctx, c.plan.bucket); err != nil {
		return r, err
	}
	if err := c.list(ctx, r.prefixes); err != nil {
		return r, err
	}
	return r, c.plan.checkLog(ctx, 0)
}

// dependsOnOneKey reports whether the plan has one row, which no other row can contradict.
func (c *comparison) dependsOnOneKey() bool {
	return c.isOneRow() && len(c.hasUnique) == 0 && c.twins[c.tables[0]] == nil
}

// readOne reads the key and the log at once, so the key may have been written between the two. The condition of a write
// exposes that. A row that gets none is read again, as is one that may be of an earlier log.
func (c *comparison) readOne(ctx context.Context) (r reading, err error) {
	r.keys = []string{c.Rows[0].Key}
	var reads errgroup.Group
	reads.Go(func() error { return r.readKeys(ctx, c.plan.bucket) })
	if err := cmp.Or(c.readLog(ctx), reads.Wait()); err != nil {
		return r, err
	}

	stored := r.found[0]
	predatesLog := stored.Revision != 0 && stored.UnixNano < c.plan.Log.Created.UnixNano()
	if predatesLog || !c.differs(0, stored) {
		err = r.readKeys(ctx, c.plan.bucket)
	}
	return r, err
}

// differs reports whether wanted row i is certain to get a write.
func (c *comparison) differs(i int, stored Stored) bool {
	if c.Rows[i].Delete {
		return stored.Exists()
	}
	same, err := c.plan.merge(&Change{Key: c.Rows[i].Key, Table: c.tables[i], Row: i, Old: stored, wanted: &c.Rows[i]})
	return !same && err == nil
}

// toRead returns the prefixes to list, and the keys to read one by one.
func (c *comparison) toRead(ctx context.Context) (prefixes, keys []string) {
	for _, p := range c.Prune {
		prefixes = append(prefixes, p.Text)
	}
	var allRivals []string
	knowsRivals := map[*rowcodec.Table]bool{}
	for _, t := range c.Tables {
		if hasAnyPrefix(prefixes)(t.Schema.Prefix()) {
			continue
		}
		rivals, ok := c.rivalsOf(ctx, t)
		allRivals, knowsRivals[t] = append(allRivals, rivals...), ok
		if !ok && c.hasUnique[t] {
			prefixes = append(prefixes, t.Schema.Prefix())
		}
	}
	ofTwins := map[string]bool{}
	shared := map[*rowcodec.Table]string{} // by the keys that those prefixes leave out
	isListed := hasAnyPrefix(prefixes)
	for i, t := range c.tables {
		key := c.Rows[i].Key
		if isListed(key) {
			continue
		}
		if c.twins[t] != nil && !c.Rows[i].Delete && !knowsRivals[t] {
			ofTwins[c.twins[t].Prefix(key)] = true
			continue
		}
		keys = append(keys, key)
		if prefix, ok := shared[t]; ok {
			key = commonPrefix(prefix, key)
		}
		shared[t] = key
	}
	nats := c.plan.has.Bulk
	needMarkers := nats != nil && nats.MayHaveTwoLeaders() // a listing needs none, since it waits for the leader's head
	if len(keys) > fewKeys && (needMarkers || uint64(len(keys))*listedPerRead > c.plan.Log.Subjects) {
		prefixes, keys = slices.AppendSeq(prefixes, maps.Values(shared)), nil
	}
	prefixes = slices.AppendSeq(prefixes, maps.Keys(ofTwins))
	return prefixes, append(keys, slices.DeleteFunc(allRivals, hasAnyPrefix(prefixes))...)
}

// hasAnyPrefix returns a test of keys.
func hasAnyPrefix(prefixes []string) func(key string) bool {
	scope, err := kv.Prefixes(prefixes...) // the listing reports an invalid prefix
	return func(key string) bool { return err == nil && scope.Contains(key) }
}

// rivalsOf returns the keys, other than the wanted ones, that may contradict the wanted rows of a table. ok is false if
// only a listing can find them.
func (c *comparison) rivalsOf(ctx context.Context, t *rowcodec.Table) (keys []string, ok bool) {
	q := &gate.Query{Table: t}
	for tuple, i := range c.byTuple {
		if c.tables[i] == t {
			q.Tuples = append(q.Tuples, []byte(tuple))
		}
	}
	for i := 0; c.twins[t] != nil && i < len(c.Rows); i++ {
		if row := &c.Rows[i]; c.tables[i] == t && !row.Delete {
			q.Spelled = append(q.Spelled, gate.Spelled{Key: row.Key, Value: row.Bytes, ContentType: row.ContentType})
		}
	}
	if c.Rivals == nil || len(q.Tuples)+len(q.Spelled) == 0 {
		return nil, false
	}
	rivals, ok := c.Rivals(ctx, c.plan.Log, q)
	if !ok {
		return nil, false
	}

	for _, r := range rivals {
		keys = append(keys, r.Key)
	}
	keys = slices.DeleteFunc(keys, func(key string) bool {
		_, isWanted := c.byKey[key]
		return isWanted
	})
	slices.Sort(keys)
	if keys = slices.Compact(keys); len(keys) > fewKeys {
		return nil, false
	}
	return keys, true
}

// commonPrefix returns the whole tokens with which both a and b begin.
func commonPrefix(a, b string) string {
	n := 0
	for n < min(len(a), len(b)) && a[n] == b[n] {
		n++
	}
	return a[:strings.LastIndexByte(a[:n], '.')+1]
}

// list notes the keys with any of the prefixes.
func (c *comparison) list(ctx context.Context, prefixes []string) error {
	if len(prefixes) == 0 {
		return nil
	}
	all, err := kv.Prefixes(prefixes...)
	if err != nil {
		return err
	}
	if !all.IsAll() {
		prefixes = all.List() // none of these includes another
	}
	n, common := len(prefixes), []string{commonPrefix(slices.Min(prefixes), slices.Max(prefixes))}
	isBucketSmall := uint64(n)*listedPerRead > c.plan.Log.Subjects
	areTooMany := n > maxFilters*maxListings || (n > maxFilters && isBucketSmall)
	if all.IsAll() || areTooMany {
		return c.listEach(ctx, common)
	}

	// A listing with several filters needs another permission than one with a single filter.
	err = c.listEach(ctx, prefixes)
	if nats := c.plan.has.Bulk; nats != nil && n > 1 && nats.IsDenied(err) {
		if c.listEach(ctx, common) == nil {
			return nil
		}
	}
	return err
}

func (c *comparison) listEach(ctx context.Context, prefixes []string) error {
	read := 0
	visit := func(key string, s Stored) {
		c.note(key, s)
		if read++; read%progressEvery == 0 && c.Progress != nil {
			c.Progress(read)
		}
	}
	for part := range slices.Chunk(prefixes, maxFilters) {
		scope, err := kv.Prefixes(part...)
		if err == nil {
			err = List(ctx, c.plan.bucket, bulk.Listing{Scope: scope}, visit)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// note keeps a key's last message if the plan depends on it.
func (c *comparison) note(key string, s Stored) {
	if c.kept != nil {
		c.found[key] = !bucket.LeavesRow(s.Op)
	}

	if i, ok := c.byKey[key]; ok {
		if want := c.Rows[i].Bytes; bytes.Equal(s.Bytes, want) {
			s.Bytes = want // one copy is enough
		}
		c.stored[i] = s
		return
	}
	t := c.tableOf(key)
	matters := c.isPruned(key, t) || len(c.twinsOf(t, key, &s)) > 0
	c.clashes(t, key, &s, func(int, string) { matters = true })
	if matters {
		c.others[key] = s
	} else {
		delete(c.others, key)
	}
}

// isPruned reports whether a prefix selects key. A key that the prefix's table does not accept may be another table's,
// unless no table could write it.
func (c *comparison) isPruned(key string, t *rowcodec.Table) bool {
	return slices.ContainsFunc(c.Prune, func(p Prefix) bool {
		if !p.contains(key, t) {
			return false
		}
		if kv.ValidKey(key) != nil {
			return kv.RemovableKey(key) == nil
		}
		return p.Table == nil || p.Table.Schema.Accepts(key)
	})
}

func (c *comparison) compareWanted(i int) {
	row := &c.Rows[i]
	change := Change{Key: row.Key, Table: c.tables[i], Row: i, Old: c.stored[i], wanted: row}
	if c.spared[i] {
		c.spare(&change)
		return
	}
	seen := Compared{Wanted: !row.Delete, Removable: row.Delete, Exists: change.Old.Exists()}
	if row.Expires != 0 && row.Expires <= cmp.Or(c.plan.Log.ServerTime, time.Now()).UnixNano() {
		c.plan.Expired = append(c.plan.Expired, row.Key)
		c.checkStays(&change)
		return
	}
	if seen.Wanted {
		same, err := c.plan.merge(&change)
		if err != nil {
			c.refuse(i, err)
			return
		}
		if same && c.plan.checkStatus(&change) != nil {
			c.plan.Invalid = append(c.plan.Invalid, change.Key)
		}
		seen.Equal = same && change.HasWantedTTL()
		if !row.Exact && change.Table != nil {
			agesOut := c.plan.Log.Retention.MaxAge > 0 && change.Old.TTL >= 0
			seen.Expires = (row.TTL > 0 && row.Expires == 0) || (agesOut && drops(change.Table))
			c.noteExtra(&change)
		}
		// An evicted row is written again, since nodes in memory and other clients have only the bucket.
		seen.Expires = seen.Expires || c.plan.isEvicted(row.Key)
	}
	if change.Kind = Decide(seen); change.Kind == None {
		c.plan.Unchanged++
		c.noteUnchanged(row.Key, &change.Old)
	} else {
		change.Kind = c.propose(change)
	}
	c.tally(&change, seen.Wanted)
}

// noteExtra records a wanted row that keeps what the schema lacks.
func (c *comparison) noteExtra(change *Change) {
	if change.New.sameBytes(&change.wanted.Value) || !change.Table.HasExtra(change.New.At(change.Key)) {
		return
	}
	switch change.Table.Schema.Codec {
	case foldv1.Codec_CODEC_JSON, foldv1.Codec_CODEC_JSON_VALUE:
		c.plan.Shared = append(c.plan.Shared, change.Key)
	default:
		c.plan.Extra = append(c.plan.Extra, change.Key)
	}
}

func (c *comparison) compareOther(key string, s Stored) {
	change := Change{Key: key, Table: c.tableOf(key), Row: -1, Old: s}
	change.Kind = Decide(Compared{Exists: s.Exists(), Removable: c.isPruned(key, change.Table)})
	if change.Kind == None {
		c.noteUnchanged(key, &s)
		c.checkStays(&change)
	} else if c.propose(change) != None {
		c.tally(&change, false)
	}
}

func (c *comparison) noteUnchanged(key string, s *Stored) {
	if s.Revision > c.plan.Newest.Version.Seq() {
		c.plan.Newest = kv.KeyVersion{Key: key, Version: kv.Revision(s.Revision), Op: s.Op}
	}
}

// propose adds a change to the plan and returns its kind, or None if the key is left alone.
func (c *comparison) propose(change Change) Kind {
	change.keepsStatus = change.Table.HasStatus()
	switch session := sessionOf(&change); {
	case session == "" || c.TakeOwned:
		c.plan.Changes = append(c.plan.Changes, change)
		return change.Kind
	case change.Row < 0:
		c.plan.Owned = append(c.plan.Owned, change.Key)
	default:
		c.refuse(change.Row, fmt.Errorf("%w: %s", ErrOwned, session))
	}
	c.checkStays(&change)
	return None
}

// checkStays refuses the wanted rows that have a unique value of a row that stays, or are its twins.
func (c *comparison) checkStays(stays *Change) {
	for _, twin := range c.twinsOf(stays.Table, stays.Key, &stays.Old) {
		c.refuse(c.byKey[twin.Key], twinError(fmt.Sprintf("the bucket's row %q", stays.Key), twin, "use that spelling, or delete that row"))
	}
	c.clashes(stays.Table, stays.Key, &stays.Old, func(row int, index string) {
		c.refuse(row, fmt.Errorf("%w: the bucket's row %q has the same value in the unique index %s", ErrDuplicate, stays.Key, index))
	})
}

// sessionOf returns the session that owns the old or the new row, or "".
func sessionOf(c *Change) string {
	if c.Table == nil || c.Table.Schema.Owner == nil {
		return ""
	}
	for _, v := range []Value{c.Old.Value, c.New} {
		m, err := c.Table.DecodeNew(v.Bytes, v.ContentType)
		if owner := m.ProtoReflect().Get(c.Table.Schema.Owner).String(); err == nil && sessions.IsSession(owner) {
			return owner
		}
	}
	return ""
}

// tally counts a key for CheckSize.
func (c *comparison) tally(change *Change, wanted bool) {
	for i := range c.plan.shares {
		if i < len(c.Prune) && !c.Prune[i].contains(change.Key, change.Table) {
			continue
		}
		s := &c.plan.shares[i]
		s.Empty = s.Empty && !wanted
		if change.Old.Exists() {
			s.Rows++
		}
		if change.Kind == Update || change.Kind == Delete {
			s.Changed++
		}
	}
}
