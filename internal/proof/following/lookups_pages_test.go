package following

import (
	"cmp"
	"encoding/base64"
	"encoding/binary"
	"errors"
	"fmt"
	"net/url"
	"slices"

	"github.com/cespare/xxhash/v2"

	"github.com/typedfold/fold/internal/testkit"
	lookedv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/looked/v1"
	lf "github.com/typedfold/fold/internal/testkit/foldtest/gen/looked/v1/lookedv1fold"
	"github.com/typedfold/fold/internal/testkit/rig"
	"github.com/typedfold/fold/runtime"
)

// listing is a read that has pages, and the model's idea of it.
type listing struct {
	name string
	// tokens is the same for listings that accept each other's tokens, given the same direction.
	tokens  string
	selects func(service) bool
	order   func(a, b service) int // ascending, without regard to keys
	read    func(lf.ServiceTable, ...runtime.ReadOption) lf.ServiceRows

	reverse, keysOnly bool
}

func (l listing) String() string {
	return fmt.Sprintf("%s (reverse %v, keys only %v)", l.name, l.reverse, l.keysOnly)
}

func (l listing) compare(a, b service) int {
	if l.reverse {
		a, b = b, a
	}
	return cmp.Or(l.order(a, b), inKeyOrder(a, b))
}

func (l listing) rows(t lf.ServiceTable, opts ...runtime.ReadOption) lf.ServiceRows {
	if l.reverse {
		opts = append(opts, runtime.Reverse())
	}
	if l.keysOnly {
		opts = append(opts, runtime.KeysOnly())
	}
	return l.read(t, opts...)
}

func (l listing) equal(rows []lf.ServiceRow, want []service) bool {
	return slices.EqualFunc(rows, want, func(row lf.ServiceRow, s service) bool {
		if l.keysOnly {
			return row.Key == s.key() && row.Value == nil
		}
		return row.Key == s.key() && sameService(serviceOf(row), s)
	})
}

func inAgeOrder(a, b service) int {
	place := func(s service) []int64 {
		if s.Created == nil {
			return nil
		}
		return []int64{s.Created.Seconds, int64(s.Created.Nanos)}
	}
	return slices.Compare(place(a), place(b))
}

func inRankOrder(a, b service) int { return cmp.Compare(a.Rank, b.Rank) }

func inTitleOrder(a, b service) int {
	place := func(s service) []string {
		if s.Title == nil {
			return nil
		}
		return []string{(*s.Title)[:min(len(*s.Title), 256)]}
	}
	return slices.Compare(place(a), place(b))
}

// someBound returns a bound of a range, and whether a row is on its inner side. side is 1 for the lower bound, and -1 for the upper.
func (n *lookupNode) someBound(side int) (runtime.Bound[lf.ServiceKey], func(service) bool) {
	k := someKey(n.r)
	edge := service{Service: &lookedv1.Service{Tenant: k.Tenant, Id: k.ID}}
	switch n.r.IntN(3) {
	case 0:
		return runtime.Incl(k), func(s service) bool { return side*inKeyOrder(s, edge) >= 0 }
	case 1:
		return runtime.Excl(k), func(s service) bool { return side*inKeyOrder(s, edge) > 0 }
	}
	return runtime.Unbounded[lf.ServiceKey](), anyService
}

// someListings returns a listing of each kind, with random arguments and options.
func (n *lookupNode) someListings() (all []listing) {
	type table = lf.ServiceTable
	type option = runtime.ReadOption
	add := func(name, tokens string, selects func(service) bool, order func(a, b service) int, read func(table, ...option) lf.ServiceRows) {
		all = append(all, listing{name + " " + tokens, tokens, selects, order, read, n.r.IntN(2) == 0, name == "Keys" || n.r.IntN(4) == 0})
	}
	tenant, zone := oneOf(n.r, tenants...), oneOf(n.r, zones...)
	ofTenant, ofZone := func(s service) bool { return s.Tenant == tenant }, func(s service) bool { return s.Zone == zone }
	from, above := n.someBound(1)
	to, below := n.someBound(-1)
	add("List", "all", anyService, inKeyOrder, func(t table, o ...option) lf.ServiceRows { return t.List(n.ctx, lf.ServiceAll(), o...) })
	add(fmt.Sprint("Range ", from, to), "all", func(s service) bool { return above(s) && below(s) }, inKeyOrder,
		func(t table, o ...option) lf.ServiceRows { return t.Range(n.ctx, from, to, o...) })
	add("List", "tenant "+tenant, ofTenant, inKeyOrder, func(t table, o ...option) lf.ServiceRows { return t.List(n.ctx, lf.ServiceByTenant(tenant), o...) })
	add("Keys", "tenant "+tenant, ofTenant, inKeyOrder, func(t table, o ...option) lf.ServiceRows {
		return func(yield func(lf.ServiceRow, error) bool) {
			t.Keys(n.ctx, lf.ServiceByTenant(tenant), o...)(func(k lf.ServiceKey, err error) bool { return yield(lf.ServiceRow{Key: k}, err) })
		}
	})
	add("ListBy", "zone "+zone, ofZone, inKeyOrder, func(t table, o ...option) lf.ServiceRows { return t.ListByZone(n.ctx, zone, o...) })
	add("ListBy", "age "+tenant, ofTenant, inAgeOrder, func(t table, o ...option) lf.ServiceRows { return t.ListByAge(n.ctx, tenant, o...) })
	add("ListBy", "rank "+zone, ofZone, inRankOrder, func(t table, o ...option) lf.ServiceRows { return t.ListByRank(n.ctx, zone, o...) })
	add("ListBy", "title", anyService, inTitleOrder, func(t table, o ...option) lf.ServiceRows { return t.ListByTitle(n.ctx, o...) })
	return all
}

// page reads up to size rows, and ends with Limit or with break.
func (n *lookupNode) page(l listing, t lf.ServiceTable, token string, size int) (rows []lf.ServiceRow, next string) {
	next = "not set"
	if n.r.IntN(2) == 0 {
		rows = rig.Collect(n.t, l.rows(t, runtime.Page(token, &next), runtime.Limit(size)))
		return rows, next
	}
	for row, err := range l.rows(t, runtime.Page(token, &next)) {
		testkit.Must(n.t, err)
		if rows = append(rows, row); len(rows) == size {
			break
		}
	}
	return rows, next
}

// checkPages reads all pages of a listing. It calls between with the last row of each page that has a successor.
func (n *lookupNode) checkPages(l listing, v *lookupView, between func(last service)) {
	selects := l.selects
	for token := ""; ; {
		rest, size := v.rows.scan(selects, l.compare), oneOf(n.r, 1, 2, 3, 7, 12)
		want := rest[:min(size, len(rest))]
		got, next := n.page(l, *v.table, token, size)
		if !l.equal(got, want) || (next == "") != (len(rest) <= size) || url.QueryEscape(next) != next {
			n.t.Fatalf("%s: %v: %d rows after token %q are %v, and the next token is %q; the scan has %v", v.name, l, size, token, keysOf(got), next, rest)
		}
		if token = next; token == "" {
			return
		}
		last := want[size-1]
		selects = func(s service) bool { return l.selects(s) && l.compare(last, s) < 0 }
		between(last)
	}
}

func keysOf(rows []lf.ServiceRow) (keys []lf.ServiceKey) {
	for _, row := range rows {
		keys = append(keys, row.Key)
	}
	return keys
}

// changeBetweenPages may delete the row that a token names, or change other rows.
func (n *lookupNode) changeBetweenPages(last service) {
	switch n.r.IntN(3) {
	case 0:
		n.seen["the row of a token is deleted"]++
		n.delete(last.key())
		n.catchUp()
	case 1:
		n.write(2)
	}
}

// checkTokens gives each listing tokens that are not its own.
func (n *lookupNode) checkTokens() {
	listings := append(n.someListings(), n.someListings()...)
	for _, l := range listings {
		_, token := n.page(l, n.table, "", 1+n.r.IntN(3))
		n.checkForgedTokens(l)
		n.wantRefusal(l, oneOf(n.r, "x", "page=2", "ü", " ", base64.RawURLEncoding.EncodeToString(n.someBytes(4+n.r.IntN(20)))))
		if token == "" {
			continue
		}
		for range 4 {
			n.wantRefusal(l, token[:1+n.r.IntN(len(token)-1)])
		}
		for _, other := range listings {
			if other.tokens == l.tokens && other.reverse == l.reverse {
				n.wantTail(other, token)
			} else {
				n.wantRefusal(other, token)
			}
		}
	}
	var err error
	for _, err = range n.table.MatchByHost(n.ctx, "a", runtime.Page("", nil)) {
		break
	}
	if err == nil {
		n.t.Fatal("a match took the option Page")
	}
}

func (n *lookupNode) someBytes(size int) (b []byte) {
	for range size {
		b = append(b, oneOf[byte](n.r, 0, 0, 1, '/', '0', 'a', 'b', 'z', 0xFF))
	}
	return b
}

func (n *lookupNode) wantRefusal(l listing, token string) {
	var next string
	var errs []error
	for _, err := range l.rows(n.table, runtime.Page(token, &next)) {
		errs = append(errs, err)
	}
	if len(errs) != 1 || !errors.Is(errs[0], runtime.ErrPageToken) || next == "" {
		n.t.Fatalf("%v with token %q: errors %v, next token %q; want only ErrPageToken, and no last page", l, token, errs, next)
	}
	n.seen["a token is refused"]++
}

// wantTail checks that a token leads to the last rows of a listing, and to no others.
func (n *lookupNode) wantTail(l listing, token string) {
	all, got := n.rows.scan(l.selects, l.compare), rig.Collect(n.t, l.rows(n.table, runtime.Page(token, nil)))
	if len(got) > len(all) || !l.equal(got, all[len(all)-len(got):]) {
		n.t.Fatalf("%v with token %q has %v; the scan has %v", l, token, keysOf(got), all)
	}
}

// checkForgedTokens makes tokens with the right checksum, as anybody can who has read the source.
func (n *lookupNode) checkForgedTokens(l listing) {
	whole := l.rows(n.table)
	if l.tokens == "all" { // the bounds of a range are narrower than its prefix
		whole = n.table.List(n.ctx, lf.ServiceAll())
	}
	for range whole {
		break
	}
	prefix := *n.store.lower.Load()
	head := binary.AppendUvarint(nil, uint64(len(prefix)))
	if l.reverse {
		head = append(head, 'r')
	}
	for _, rest := range [][]byte{nil, {0}, {0xFF, 0xFF}, n.someBytes(1 + n.r.IntN(6))} {
		sum := uint32(xxhash.Sum64(slices.Concat(head, prefix, rest)))
		n.wantTail(l, base64.RawURLEncoding.EncodeToString(append(binary.BigEndian.AppendUint32(nil, sum), rest...)))
	}
}
