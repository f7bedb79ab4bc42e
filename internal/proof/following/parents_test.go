package following

import (
	"context"
	"errors"
	"iter"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/foldtest"
	"github.com/typedfold/fold/internal/testkit"
	manualv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/manual/v1"
	manual "github.com/typedfold/fold/internal/testkit/foldtest/gen/manual/v1/manualv1fold"
	naturalv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/natural/v1"
	natural "github.com/typedfold/fold/internal/testkit/foldtest/gen/natural/v1/naturalv1fold"
	spelledv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/spelled/v1"
	spelled "github.com/typedfold/fold/internal/testkit/foldtest/gen/spelled/v1/spelledv1fold"
	"github.com/typedfold/fold/runtime"
)

// tailTable is a table whose key ends in a tail.
type tailTable[K runtime.Key, V proto.Message] struct {
	*runtime.Table[K, V]
	put   func(K) (runtime.Rev[K], error)
	prune func(runtime.Prefix[K]) (*runtime.Plan[K, V], error)
}

// tailKind is one kind of tail. A name is one of the starts, and then segments with separators between them.
type tailKind[K runtime.Key, V proto.Message] struct {
	starts, segments []string
	separator        string
	malformed        []string

	open func(*testing.T, ...fold.Option) tailTable[K, V]
	key  func(name string) K
	// neighbour returns a key with the same name that no parent may select.
	neighbour func(name string) K
	all       runtime.Prefix[K]
	under     func(parent string) runtime.Prefix[K]
}

func TestParentsOfNamesEqualAScan(t *testing.T) {
	type table = tailTable[manual.FileKey, *manualv1.File]
	tailKind[manual.FileKey, *manualv1.File]{
		starts: []string{"", "/"}, separator: "/",
		segments:  []string{"ann", "ann-marie", "ann.x", "ann0", "Ann", "", "-", "*", ">", "..", "zoë", "\x00"},
		malformed: []string{"", "/", "ann/", "ann//"},
		open: func(t *testing.T, opts ...fold.Option) table {
			opts = append(opts, fold.Resident(manual.FileDesc))
			files := foldtest.Open(t, manual.Manual, opts...).Tables.File
			return table{
				Table: files.Table,
				put: func(k manual.FileKey) (manual.FileRev, error) {
					return files.Put(t.Context(), &manualv1.File{Path: k.Path, Content: []byte("x")})
				},
				prune: func(p manual.FilePrefix) (*runtime.Plan[manual.FileKey, *manualv1.File], error) {
					return files.Plan(t.Context(), nil, p)
				},
			}
		},
		key:       func(name string) manual.FileKey { return manual.FileKey{Path: name} },
		neighbour: func(name string) manual.FileKey { return manual.FileKey{Path: "other/" + name} },
		all:       manual.FileAll(),
		under:     manual.FileUnder,
	}.test(t)
}

func TestParentsOfVerbatimTailsEqualAScan(t *testing.T) {
	type table = tailTable[natural.SiteKey, *naturalv1.Site]
	tailKind[natural.SiteKey, *naturalv1.Site]{
		starts: []string{""}, separator: ".",
		segments:  []string{"ann", "ann-marie", "ann0", "ann=", "Ann", "-", "_"},
		malformed: []string{"", ".", "ann.", ".ann", "ann..ann", "*", "ann.>", "a b", "ann/ann"},
		open: func(t *testing.T, opts ...fold.Option) table {
			opts = append(opts, fold.Resident(natural.SiteDesc))
			sites := foldtest.Open(t, natural.Test, opts...).Tables.Site
			return table{
				Table: sites.Table,
				put: func(k natural.SiteKey) (natural.SiteRev, error) {
					return sites.Put(t.Context(), &naturalv1.Site{Tenant: k.Tenant, Host: k.Host})
				},
				prune: func(p natural.SitePrefix) (*runtime.Plan[natural.SiteKey, *naturalv1.Site], error) {
					return sites.Plan(t.Context(), nil, p)
				},
			}
		},
		key:       func(name string) natural.SiteKey { return natural.SiteKey{Tenant: "a", Host: name} },
		neighbour: func(name string) natural.SiteKey { return natural.SiteKey{Tenant: "a-", Host: name} },
		all:       natural.SiteAll(),
		under:     func(parent string) natural.SitePrefix { return natural.SiteUnder("a", parent) },
	}.test(t)
}

func TestParentsOfPathsEqualAScan(t *testing.T) {
	type table = tailTable[spelled.PageKey, *spelledv1.Page]
	tailKind[spelled.PageKey, *spelledv1.Page]{
		starts: []string{"/", "=/"}, separator: "/",
		segments:  []string{"ann", "ann-marie", "ann.x", "Ann", "-", "a b"},
		malformed: []string{"", "/", "=", "=/", "ann", "/ann/", "//ann", "/ann//ann", "/ann/..", "/ann/.", "/ann/*"},
		open: func(t *testing.T, opts ...fold.Option) table {
			opts = append(opts, fold.Resident(spelled.PageDesc))
			pages := foldtest.Open(t, spelled.Spelled, opts...).Tables.Page
			return table{
				Table: pages.Table,
				put: func(k spelled.PageKey) (spelled.PageRev, error) {
					return pages.PutAt(t.Context(), k, &spelledv1.Page{Path: k.Path, Text: "x"})
				},
				prune: func(p spelled.PagePrefix) (*runtime.Plan[spelled.PageKey, *spelledv1.Page], error) {
					return pages.PlanAt(t.Context(), nil, p)
				},
			}
		},
		key:       func(name string) spelled.PageKey { return spelled.PageKey{Host: "a.example", Path: name} },
		neighbour: func(name string) spelled.PageKey { return spelled.PageKey{Host: "a.example.at", Path: name} },
		all:       spelled.PageAll(),
		under:     func(parent string) spelled.PagePrefix { return spelled.PageUnder("A.Example.", parent) },
	}.test(t)
}

// An invalid prefix must not have the empty text, which a scope takes for the whole bucket.
func TestInvalidPrefixIsNoScope(t *testing.T) {
	if scope, err := runtime.Prefixes(natural.SiteByTenant("").String()); err == nil {
		t.Errorf("an empty tenant gives the scope %v", scope)
	}
}

func (k tailKind[K, V]) test(t *testing.T) {
	for seed := range testkit.Seeds(t, 20) {
		synctest.Test(t, func(t *testing.T) {
			w := &tailWorld[K, V]{tailKind: k, t: t, r: rand.New(rand.NewPCG(seed, 0)), bucket: foldtest.Shared()}
			w.fill()
			for _, parent := range k.malformed {
				w.checkRefused(parent)
			}
			for range 20 {
				w.checkReads(w.parent())
			}
			w.checkChanges(w.parent())
		})
	}
}

// tailWorld is a table with random names.
type tailWorld[K runtime.Key, V proto.Message] struct {
	tailKind[K, V]
	t      *testing.T
	r      *rand.Rand
	bucket fold.Option
	table  tailTable[K, V]
	names  []string
	before runtime.Seq // a revision before all names
}

func (w *tailWorld[K, V]) fill() {
	w.segments = slices.Clone(w.segments)
	rest := w.segments[2:] // the first two stay, since one begins with the other
	w.r.Shuffle(len(rest), func(i, j int) { rest[i], rest[j] = rest[j], rest[i] })
	w.segments = w.segments[:4] // so that many names share a parent

	w.table = w.open(w.t, w.bucket)
	rev, err := w.table.put(w.neighbour(w.name(1)))
	testkit.Must(w.t, err)
	w.before = runtime.Seq(rev.Seq())
	for range 80 {
		w.add(w.name(4))
	}
}

func (w *tailWorld[K, V]) name(mostSegments int) string {
	segments := make([]string, 1+w.r.IntN(mostSegments))
	for i := range segments {
		segments[i] = w.segments[w.r.IntN(len(w.segments))]
	}
	return w.starts[w.r.IntN(len(w.starts))] + strings.Join(segments, w.separator)
}

func (w *tailWorld[K, V]) parent() string {
	for {
		if name := w.name(3); name != "" && !strings.HasSuffix(name, w.separator) {
			return name
		}
	}
}

func (w *tailWorld[K, V]) add(name string) {
	if slices.Contains(w.names, name) {
		return
	}
	w.names = append(w.names, name)
	for _, k := range []K{w.key(name), w.neighbour(name)} {
		_, err := w.table.put(k)
		testkit.Must(w.t, err)
	}
}

// scan returns the keys under a parent, ordered segment by segment. It uses neither the store nor a key's encoding.
func (w *tailWorld[K, V]) scan(parent string) (keys []K) {
	slices.SortFunc(w.names, func(a, b string) int {
		return slices.Compare(strings.Split(a, w.separator), strings.Split(b, w.separator))
	})
	for _, name := range w.names {
		if strings.HasPrefix(name, parent+w.separator) {
			keys = append(keys, w.key(name))
		}
	}
	return keys
}

// keysUntilError returns the key of each element before the first error.
func keysUntilError[T, K any](all iter.Seq2[T, error], key func(T) K) (keys []K, _ error) {
	for element, err := range all {
		if err != nil {
			return keys, err
		}
		keys = append(keys, key(element))
	}
	return keys, nil
}

func (w *tailWorld[K, V]) list(from tailTable[K, V], p runtime.Prefix[K], opts ...runtime.ReadOption) ([]K, error) {
	return keysUntilError(from.List(w.t.Context(), p, opts...), func(row runtime.Row[K, V]) K { return row.Key })
}

func (w *tailWorld[K, V]) pages(p runtime.Prefix[K]) (keys []K, _ error) {
	token := ""
	for range len(w.names) + 1 {
		page, err := w.list(w.table, p, runtime.Limit(1+w.r.IntN(3)), runtime.Page(token, &token))
		keys = append(keys, page...)
		if err != nil || token == "" {
			return keys, err
		}
	}
	return keys, errors.New("the pages do not end")
}

func (w *tailWorld[K, V]) peekAll(p runtime.Prefix[K]) (keys []K) {
	for k := range w.table.PeekAll(p) {
		keys = append(keys, k)
	}
	return keys
}

// watch returns the initial keys, and those that are written until everything else in the test is idle.
func (w *tailWorld[K, V]) watch(p runtime.Prefix[K]) ([]K, error) {
	ctx, cancel := context.WithTimeout(w.t.Context(), time.Second)
	defer cancel()
	events := w.table.Watch(ctx, []runtime.Prefix[K]{p}, runtime.WithInitial())
	keys, err := keysUntilError(events, func(e runtime.Event[K, V]) K { return e.Key })
	if errors.Is(err, context.DeadlineExceeded) {
		err = nil
	}
	return keys, err
}

func inTokenOrder[K runtime.Key](keys []K, err error) ([]K, error) {
	slices.SortFunc(keys, func(a, b K) int {
		return slices.Compare(strings.Split(runtime.KeyString(a), "."), strings.Split(runtime.KeyString(b), "."))
	})
	return keys, err
}

// listings returns each way to get all keys of a prefix.
func (w *tailWorld[K, V]) listings(p runtime.Prefix[K]) map[string]func() ([]K, error) {
	ctx := w.t.Context()
	return map[string]func() ([]K, error){
		"List":  func() ([]K, error) { return w.list(w.table, p) },
		"Keys":  func() ([]K, error) { return keysUntilError(w.table.Keys(ctx, p), func(k K) K { return k }) },
		"Page":  func() ([]K, error) { return w.pages(p) },
		"Watch": func() ([]K, error) { return w.watch(p) },
		"Reverse": func() ([]K, error) {
			keys, err := w.list(w.table, p, runtime.Reverse())
			slices.Reverse(keys)
			return keys, err
		},
		"Log": func() ([]K, error) {
			changes := w.table.Log(ctx, p, time.Time{})
			return inTokenOrder(keysUntilError(changes, func(c runtime.Change[K, V]) K { return c.Key }))
		},
		"Revert": func() ([]K, error) {
			r, err := w.table.Revert(ctx, p, runtime.RevertOptions{ToRevision: w.before, DryRun: true})
			if errors.Is(err, runtime.ErrNotCovered) { // as for a prefix without rows
				err = nil
			}
			return inTokenOrder(r.Deleted, err)
		},
		"Plan": func() (keys []K, _ error) {
			plan, err := w.table.prune(p)
			if err != nil {
				return nil, err
			}
			for _, c := range plan.Changes() {
				keys = append(keys, c.Key)
			}
			return inTokenOrder(keys, nil)
		},
	}
}

func (w *tailWorld[K, V]) checkReads(parent string) {
	ctx, p, want := w.t.Context(), w.under(parent), w.scan(parent)
	for name, listing := range w.listings(p) {
		if got, err := listing(); err != nil || !slices.Equal(got, want) {
			w.t.Fatalf("%s under %q: %v, %v; want %v", name, parent, got, err, want)
		}
	}
	if n, err := w.table.Count(ctx, p); err != nil || n != uint64(len(want)) {
		w.t.Fatalf("Count under %q: %d, %v; want %d", parent, n, err, len(want))
	}
	if got := w.peekAll(p); !slices.Equal(got, want) {
		w.t.Fatalf("PeekAll under %q: %v; want %v", parent, got, want)
	}
	isAt := func(i int) func(runtime.Row[K, V], bool, error) {
		return func(row runtime.Row[K, V], found bool, err error) {
			w.t.Helper()
			if err != nil || found != (want != nil) || found && row.Key != want[i] {
				w.t.Fatalf("under %q: %v, %t, %v; want number %d of %v", parent, row.Key, found, err, i, want)
			}
		}
	}
	isFirst, isLast := isAt(0), isAt(len(want)-1)
	isFirst(w.table.First(ctx, p))
	isFirst(w.table.Ceil(ctx, p, w.key(parent)))
	isLast(w.table.Last(ctx, p))
	isLast(w.table.Floor(ctx, p, w.key(parent+"z")))
}

func (w *tailWorld[K, V]) checkRefused(parent string) {
	ctx, p := w.t.Context(), w.under(parent)
	check := func(name string, found bool, err error) {
		rejection, ok := errors.AsType[*runtime.Rejection](err)
		if found || !ok || rejection.Code != runtime.KeySegment {
			w.t.Fatalf("%s under %q: found %t, error %v", name, parent, found, err)
		}
	}
	for name, listing := range w.listings(p) {
		keys, err := listing()
		check(name, len(keys) > 0, err)
	}
	n, err := w.table.Count(ctx, p)
	check("Count", n > 0, err)
	_, found, err := w.table.First(ctx, p)
	check("First", found, err)
	_, found, err = w.table.Floor(ctx, p, w.key(w.names[0]))
	check("Floor", found, err)
	if got := w.peekAll(p); got != nil {
		w.t.Fatalf("PeekAll under %q: %v", parent, got)
	}
	if scope, err := runtime.Prefixes(p.String()); err == nil {
		w.t.Fatalf("%q gives the scope %v", parent, scope)
	}
}

// checkChanges checks a watch while rows are written, a node with the parent as its scope, and a prune.
func (w *tailWorld[K, V]) checkChanges(parent string) {
	p := w.under(parent)
	var watched []K
	ended := make(chan error, 1)
	go func() {
		var err error
		watched, err = inTokenOrder(w.watch(p))
		ended <- err
	}()
	synctest.Wait()
	for _, name := range []string{parent, parent + "-"} {
		w.add(name)
		w.add(name + w.separator + "new")
	}
	want := w.scan(parent)
	if err := <-ended; err != nil || !slices.Equal(watched, want) {
		w.t.Fatalf("Watch under %q: %v, %v; want %v", parent, watched, err, want)
	}

	scoped := w.open(w.t, w.bucket, fold.Scope(p.String()))
	if got, err := w.list(scoped, w.all); err != nil || !slices.Equal(got, want) {
		w.t.Fatalf("Scope under %q: %v, %v; want %v", parent, got, err, want)
	}

	others, err := w.list(w.table, w.all)
	testkit.Must(w.t, err)
	others = slices.DeleteFunc(others, func(k K) bool { return slices.Contains(want, k) })
	plan, err := w.table.prune(p)
	testkit.Must(w.t, err)
	_, err = plan.Apply(w.t.Context(), runtime.Force())
	testkit.Must(w.t, err)
	if got, err := w.list(w.table, w.all); err != nil || !slices.Equal(got, others) {
		w.t.Fatalf("a prune under %q leaves %v, %v; want %v", parent, got, err, others)
	}
}
