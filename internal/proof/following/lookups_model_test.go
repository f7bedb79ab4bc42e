package following

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"slices"
	"strings"

	"google.golang.org/protobuf/types/known/timestamppb"

	lookedv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/looked/v1"
	lf "github.com/typedfold/fold/internal/testkit/foldtest/gen/looked/v1/lookedv1fold"
)

// The model of TestLookupsEqualAScan is a map. It answers each question by looking at all rows.

type services map[lf.ServiceKey]service

// service is the last accepted value of a key. It is stale if a rejected one has followed.
type service struct {
	*lookedv1.Service
	stale bool
}

func (s service) key() lf.ServiceKey { return lf.ServiceKey{Tenant: s.Tenant, ID: s.Id} }

// large reports whether the row is too large for the row file.
func (s service) large() bool { return len(s.Padding) > 64<<10 }

// String tells a value from all others, since each padding begins with a number of its own.
func (s service) String() string {
	number, _, _ := strings.Cut(s.Padding, " ")
	return fmt.Sprintf("%s/%d#%s stale=%v", s.Tenant, s.Id, number, s.stale)
}

func sameService(a, b service) bool {
	return a.key() == b.key() && a.Padding == b.Padding && a.stale == b.stale
}

func inKeyOrder(a, b service) int {
	return cmp.Or(cmp.Compare(a.Tenant, b.Tenant), cmp.Compare(a.Id, b.Id))
}

func anyService(service) bool { return true }

// scan returns the selected rows in an order.
func (m services) scan(selects func(service) bool, order func(a, b service) int) (rows []service) {
	for _, s := range m {
		if selects(s) {
			rows = append(rows, s)
		}
	}
	slices.SortFunc(rows, order)
	return rows
}

// request has an argument for each lookup.
type request struct {
	token, alias, zone string
	rank               int64
	host, path         string
	addr               netip.Addr
}

func (q request) String() string {
	text := fmt.Sprintf("{token %q, alias %q, zone %q, rank %d, %s%s, from %v}", q.token, q.alias, q.zone, q.rank, q.host, q.path, q.addr)
	return strings.NewReplacer(strings.Repeat("x", 300), "<300 x>", strings.Repeat("p", 200), "<200 p>").Replace(text)
}

// A fit says how well a row's host, path and CIDR patterns match a request. More is better, and a negative number is no match.
type fit [3]int

const exactFit = 1 << 20

func (m services) matches(fitOf func(service) fit) []service {
	fits := map[lf.ServiceKey][]int{}
	return m.scan(func(s service) bool {
		f := fitOf(s)
		fits[s.key()] = f[:]
		return slices.Min(f[:]) >= 0
	}, func(a, b service) int {
		return cmp.Or(slices.Compare(fits[b.key()], fits[a.key()]), inKeyOrder(a, b))
	})
}

// atBestHost limits fitOf to the rows with the best host pattern among those that are in the index.
func (m services) atBestHost(fitOf func(service) fit, inIndex func(service) bool) func(service) fit {
	best := -1
	for _, s := range m {
		if inIndex(s) {
			best = max(best, fitOf(s)[0])
		}
	}
	return func(s service) fit {
		if f := fitOf(s); f[0] == best {
			return f
		}
		return fit{-1}
	}
}

func (q request) hostFit(s service, oneLabel bool) int {
	best := -1
	for _, pattern := range s.Hosts {
		suffix, wild := strings.CutPrefix(pattern, "*")
		rest, ends := strings.CutSuffix(q.host, suffix)
		switch {
		case pattern == q.host:
			return exactFit
		case pattern == "*", wild && ends && !(oneLabel && strings.Contains(rest, ".")):
			best = max(best, len(suffix))
		}
	}
	return best
}

func (q request) pathFit(s service) int {
	prefix := strings.TrimSuffix(s.Path, "/") + "/"
	switch {
	case s.Path == "="+q.path:
		return exactFit
	case strings.HasPrefix(q.path+"/", prefix):
		return len(prefix)
	}
	return -1
}

func (q request) addrFit(s service) int {
	if p, err := netip.ParsePrefix(s.GetClients()); err == nil && p.Contains(q.addr) {
		return p.Bits()
	}
	return -1
}

// The values are few, so that rows often share them.
var (
	tenants = []string{"", "a", "a.b", "ab"}
	zones   = []string{"", "eu", "eu.west"}
	ranks   = []int64{-1 << 63, -100, -20, -3, 0, 3, 20, 100, 1<<63 - 1}
	// A lookup in the row file gives up before it has tried all patterns that these two could match.
	longHost = strings.Repeat("a.", 19) + "b"
	longPath = strings.Repeat("/a", 20)
)

// The rows of the crowd have one host pattern and long paths. All of them together are too many for a group of the row file.
const crowdHost, crowdSize = "*.c", 12

func crowdPath(i int) string { return fmt.Sprint("/", strings.Repeat("p", 200), i) }

func oneOf[T any](r *rand.Rand, values ...T) T { return values[r.IntN(len(values))] }

// someText returns one of about n texts. Some begin with others, and some are so long that an entry has their hash.
func someText(r *rand.Rand, n int) string {
	return oneOf(r, "", "x", "x.", "x\x00", strings.Repeat("x", 300)) + oneOf(r, "", fmt.Sprint(r.IntN(n/5)), fmt.Sprint(r.IntN(n/5)))
}

func someHost(r *rand.Rand) string {
	if r.IntN(8) == 0 {
		return longHost
	}
	return oneOf(r, "", "a.", "a.", "ab.", "a.a.") + oneOf(r, "a", "b", "c")
}

func somePath(r *rand.Rand) string {
	return oneOf(r, "/", "/", "/a", "/a", "/ab", "/a/a", "/a/a.b", "/a/a/a", longPath)
}

func someKey(r *rand.Rand) lf.ServiceKey {
	return lf.ServiceKey{Tenant: oneOf(r, tenants...), ID: oneOf[uint32](r, 0, 1, 2, 9, 10, 11, 100, 1<<32-1)}
}

func someService(r *rand.Rand, k lf.ServiceKey) *lookedv1.Service {
	s := &lookedv1.Service{Tenant: k.Tenant, Id: k.ID, Zone: oneOf(r, zones...), Rank: oneOf(r, ranks...), Path: somePath(r)}
	if r.IntN(5) == 0 {
		s.Path = "=" + s.Path
	}
	if r.IntN(5) > 0 {
		s.Token = []byte(someText(r, 30))
	}
	for range r.IntN(4) {
		s.Aliases = append(s.Aliases, someText(r, 60))
	}
	for range r.IntN(4) {
		s.Hosts = append(s.Hosts, oneOf(r, someHost(r), someHost(r), someHost(r), "*."+someHost(r), "*."+oneOf(r, "a", "b", "c"), "*"))
	}
	if r.IntN(5) > 0 {
		s.Clients = new(oneOf(r, "0.0.0.0/0", "10.0.0.0/8", "10.0.0.0/9", "10.0.0.1/32", "::/0", "fd00::/8"))
	}
	if r.IntN(4) > 0 {
		s.Created = &timestamppb.Timestamp{Seconds: oneOf[int64](r, -100, -9, 0, 9, 100), Nanos: oneOf[int32](r, 0, 9, 100)}
	}
	if r.IntN(4) > 0 {
		s.Title = new(someText(r, 10))
	}
	return s
}

func someRequest(r *rand.Rand) request {
	q := request{token: someText(r, 30), alias: someText(r, 60), zone: oneOf(r, zones...), rank: oneOf(r, ranks...), host: someHost(r), path: somePath(r)}
	q.addr = netip.MustParseAddr(oneOf(r, "10.0.0.1", "10.0.0.2", "10.128.0.1", "192.0.2.1", "fd00::1"))
	if strings.HasSuffix(q.host, crowdHost[1:]) && r.IntN(2) == 0 {
		q.path = crowdPath(r.IntN(crowdSize))
	}
	return q
}

// requestFor returns a request that finds s, in each index that has it.
func requestFor(r *rand.Rand, s service) request {
	q := someRequest(r)
	q.token, q.zone, q.rank, q.path = string(s.Token), s.Zone, s.Rank, strings.TrimPrefix(s.Path, "=")
	if len(s.Aliases) > 0 {
		q.alias = oneOf(r, s.Aliases...)
	}
	if len(s.Hosts) > 0 {
		q.host = strings.Replace(oneOf(r, s.Hosts...), "*", "a", 1)
	}
	return q
}
