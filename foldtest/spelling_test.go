package foldtest_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protodesc"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/dynamicpb"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/foldtest"
	foldv1 "github.com/typedfold/fold/gen/go/fold/v1"
	"github.com/typedfold/fold/internal/testkit"
	spelledv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/spelled/v1"
	spelled "github.com/typedfold/fold/internal/testkit/foldtest/gen/spelled/v1/spelledv1fold"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/kv/kvtest"
)

// Three spellings of one key.
var (
	shopKey    = spelled.SiteKey{Host: "*.xn--bcher-kva.example", Path: "/api"}
	shopUpper  = spelled.SiteKey{Host: "*.XN--bcher-kva.Example.", Path: "/api/"}
	shopUmlaut = spelled.SiteKey{Host: "*.Bücher.example", Path: "//api"}
)

func siteAt(k spelled.SiteKey, service string) *spelledv1.Site {
	return &spelledv1.Site{Host: k.Host, Path: k.Path, Service: service}
}

// keyWorld is a node, and its bucket as other clients see it.
type keyWorld struct {
	*foldtest.Process[spelled.SpelledTables]
	t      *testing.T
	ctx    context.Context
	bucket *kvtest.Log
}

func withKeyWorld(t *testing.T, test func(*testing.T, *keyWorld), opts ...fold.Option) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		w := &keyWorld{t: t, ctx: ctx, bucket: kvtest.NewLog(kvtest.Options{Bucket: "spelled"})}
		w.Process = foldtest.Start(t, spelled.Spelled, append(opts, w.sameBucket)...)
		test(t, w)
	})
}

func (w *keyWorld) sameBucket(c *fold.Config) {
	c.Buckets = func(string, fold.BucketConfig, bool) (kv.Bucket, error) { return w.bucket, nil }
}

// raw writes as another client does, and lets the nodes apply that.
func (w *keyWorld) raw(key string, m proto.Message) {
	w.t.Helper()
	value, err := proto.Marshal(m)
	testkit.Must(w.t, err)
	version, err := w.bucket.Put(w.ctx, key, value, kv.PutOptions{})
	testkit.Must(w.t, errors.Join(err, w.WaitApplied(w.ctx, version)))
	synctest.Wait()
}

// wrote checks a write of the shop's row.
func (w *keyWorld) wrote(service string, rev spelled.SiteRev, err error) {
	w.t.Helper()
	testkit.Must(w.t, err)
	for _, k := range []spelled.SiteKey{shopKey, shopUpper, shopUmlaut} {
		row, _, err := w.Tables.Site.GetRow(w.ctx, k)
		if row.Key != shopKey || row.Rev != rev || !proto.Equal(row.Value, siteAt(shopKey, service)) {
			w.t.Fatalf("%#v: got %#v, %v; want %s at %#v", k, row, err, service, rev)
		}
	}
}

func rejectedAs(err error, code runtime.RejectCode, field string) bool {
	rej, ok := errors.AsType[*fold.Rejection](err)
	return ok && rej.Code == code && rej.Field == field
}

func TestSpellingOfWrites(t *testing.T) {
	withKeyWorld(t, func(t *testing.T, w *keyWorld) {
		sites, mine := w.Tables.Site, siteAt(shopUpper, "mine")
		rev, err := sites.Create(w.ctx, mine)
		w.wrote("mine", rev, err)
		if _, err := sites.Create(w.ctx, siteAt(shopUmlaut, "")); !errors.Is(err, fold.ErrConflict) {
			t.Errorf("second Create: %v", err)
		}
		rev, err = sites.Put(w.ctx, siteAt(shopUmlaut, "put"))
		w.wrote("put", rev, err)
		rev, err = sites.Update(w.ctx, siteAt(shopUpper, "update"), fold.NewRev(shopUmlaut, rev.Seq()))
		w.wrote("update", rev, err)
		for range 2 { // the second changes nothing
			rev, err = sites.Mutate(w.ctx, shopUmlaut, func(*spelledv1.Site, bool) (*spelledv1.Site, error) { return mine, nil })
			w.wrote("mine", rev, err)
		}
		if !proto.Equal(mine, siteAt(shopUpper, "mine")) {
			t.Errorf("the caller's message became %v", mine)
		}

		b := w.NewBatch()
		sites.UpdateIn(b, siteAt(shopUpper, "batch"), rev)
		err = b.Commit(w.ctx)
		rev, _ = sites.RevIn(b, shopUmlaut)
		w.wrote("batch", rev, err)
		b = w.NewBatch()
		sites.PutIn(b, mine)
		sites.DeleteIn(b, shopUmlaut)
		if err := b.Commit(w.ctx); !errors.As(err, new(*runtime.DuplicateKeyError)) {
			t.Errorf("two spellings in a batch: %v", err)
		}
		if _, err := sites.Plan(w.ctx, []*spelledv1.Site{mine, siteAt(shopKey, "")}); !errors.Is(err, runtime.ErrDuplicate) {
			t.Errorf("two spellings in a plan: %v", err)
		}
		if p, err := sites.Plan(w.ctx, []*spelledv1.Site{siteAt(shopUmlaut, "batch")}, spelled.SiteAll()); err != nil || len(p.Changes()) != 0 {
			t.Errorf("a plan of the same row: %+v, %v", p, err)
		}

		rev, err = sites.DeleteRev(w.ctx, shopUpper, runtime.At(fold.NewRev(shopUmlaut, rev.Seq())))
		if n, _ := sites.Count(w.ctx, spelled.SiteAll()); n != 0 || rev.Key() != shopKey {
			t.Errorf("Delete left %d rows: %#v, %v", n, rev, err)
		}
	})
}

func TestSpellingOfReads(t *testing.T) {
	prefix := spelled.SiteByHost(shopUmlaut.Host)
	withKeyWorld(t, func(t *testing.T, w *keyWorld) {
		sites := w.Tables.Site
		var watched spelled.SiteKey
		go func() {
			for e := range sites.Watch(w.ctx, []spelled.SitePrefix{prefix}) {
				watched = e.Key
				return
			}
		}()
		synctest.Wait()
		for _, path := range []string{"/api/", "/api", "=/api", "=/api/", "=/api//", "", "/"} {
			testkit.Value(sites.Put(w.ctx, &spelledv1.Site{Host: shopUpper.Host, Path: path}))
		}
		testkit.Value(sites.Put(w.ctx, &spelledv1.Site{Host: "outside.example"}))
		synctest.Wait()
		if watched != shopKey {
			t.Errorf("watched %#v", watched)
		}
		for i, c := range []struct {
			rows spelled.SiteRows
			want string
		}{
			{sites.List(w.ctx, prefix), "/ /api =/api =/api/"},
			{sites.List(w.ctx, spelled.SiteAll()), "/ /api =/api =/api/"},
			{sites.List(w.ctx, spelled.SiteByHost("no host")), ""},
			{sites.Range(w.ctx, runtime.Incl(shopUpper), runtime.Incl(shopUmlaut)), "/api"},
			{sites.Range(w.ctx, runtime.Incl(spelled.SiteKey{}), runtime.Excl(shopUpper)), "/"},
			{sites.ListByPath(w.ctx, "/api/"), "/api"},
			{sites.MatchByURL(w.ctx, "www.bücher.example:443", "/api/"), "=/api/ /api /"},
		} {
			var paths []string
			for row, err := range c.rows {
				testkit.Must(w.t, err)
				paths = append(paths, row.Key.Path)
			}
			if got := strings.Join(paths, " "); got != c.want {
				t.Errorf("read %d: got %q, want %q", i, got, c.want)
			}
		}
	}, fold.Scope(prefix.String()))
}

func TestSpellingInMemory(t *testing.T) {
	services := fold.Derive(spelled.SiteDesc, func(s *spelledv1.Site) (string, error) { return s.GetService(), nil })
	withKeyWorld(t, func(t *testing.T, w *keyWorld) {
		testkit.Value(w.Tables.Site.Put(w.ctx, siteAt(shopUpper, "web")))
		for _, k := range []spelled.SiteKey{shopKey, shopUpper, shopUmlaut} {
			row, _ := w.Tables.Site.Peek(k)
			if derived, _ := services.Get(k); row.GetService() != "web" || derived != "web" {
				t.Errorf("%#v: Peek has %v, and Get %q", k, row, derived)
			}
		}
		synctest.Wait()
		for _, host := range [][]byte{[]byte(shopKey.Host), []byte("absent.example"), []byte("2001:db8::1")} {
			allocations := testing.AllocsPerRun(1000, func() {
				w.Tables.Site.Peek(spelled.SiteKey{Host: string(host), Path: "/api"}) // the string must stay on the stack
			})
			if allocations != 0 {
				t.Errorf("Peek of %s: %v allocations", host, allocations)
			}
		}
	}, services.Option())
}

func TestSpellingOfOtherKeyShapes(t *testing.T) {
	withKeyWorld(t, func(t *testing.T, w *keyWorld) {
		pages := w.Tables.Page
		rev, err := pages.PutAt(w.ctx, spelled.PageKey{Host: "[::FFFF:10.0.0.1]", Path: "/a/b/"}, &spelledv1.Page{Path: "/a//b"})
		testkit.Must(w.t, err)
		page, _, err := pages.Get(w.ctx, spelled.PageKey{Host: "10.0.0.1.", Path: "//a/b"})
		if page.GetPath() != "/a/b" || rev.Key() != (spelled.PageKey{Host: "10.0.0.1", Path: "/a/b"}) {
			t.Errorf("got %v at %#v: %v", page, rev, err)
		}
		if _, err := pages.PutAt(w.ctx, spelled.PageKey{Host: "a.example:80"}, &spelledv1.Page{}); !rejectedAs(err, runtime.KeySegment, "host") || errors.As(err, new(*fold.WrittenError)) {
			t.Errorf("a host with a port: %v", err)
		}

		zone := &spelledv1.Zone{Spec: &spelledv1.Zone_Spec{Host: "A.example."}}
		if rev, err := w.Tables.Zone.Put(w.ctx, zone); err != nil || rev.KeyString() != "zone.a.example" || zone.Spec.Host != "A.example." {
			t.Errorf("wrote %v at %s: %v", zone, rev.KeyString(), err)
		}
		testkit.Value(w.bucket.Put(w.ctx, "zone.a.example", []byte(`{"x":1,"spec":{"host":"a.example","y":2,"note":"old"}}`), kv.PutOptions{}))
		testkit.Value(w.Tables.Zone.Mutate(w.ctx, spelled.ZoneKey{SpecHost: "a.EXAMPLE"}, func(z *spelledv1.Zone, _ bool) (*spelledv1.Zone, error) {
			z.Spec.Host, z.Spec.Note = "A.example", "new"
			return z, nil
		}))
		if e, err := w.bucket.Get(w.ctx, "zone.a.example"); string(e.Value) != `{"x":1,"spec":{"host":"a.example","y":2,"note":"new"}}` {
			t.Errorf("Mutate wrote %s: %v", e.Value, err)
		}
	})
}

func TestSpellingOfOwnedNames(t *testing.T) {
	withKeyWorld(t, func(t *testing.T, w *keyWorld) {
		first, err := w.Node.OpenSession(w.ctx, 10*time.Second, nil)
		testkit.Must(w.t, err)
		second, err := w.Node.OpenSession(w.ctx, 10*time.Second, nil)
		testkit.Must(w.t, err)
		testkit.Value(w.With(first).Site.Create(w.ctx, siteAt(shopUpper, "")))
		if _, err := w.With(second).Site.Create(w.ctx, siteAt(shopUmlaut, "")); !errors.Is(err, fold.ErrTaken) {
			t.Errorf("the name in another spelling: %v", err)
		}
		testkit.Must(w.t, w.With(first).Site.Delete(w.ctx, shopUmlaut))
		testkit.Value(w.With(second).Site.Create(w.ctx, siteAt(shopUmlaut, "")))
	})
}

func TestSpellingInProjections(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := foldtest.OpenProjection(t, spelled.ProjectVisits, func(tx *spelled.VisitsTx, r spelled.VisitsRecord) error {
			key := spelled.TotalKey{Host: r.Value.GetHost()}
			if r.Value.GetForget() {
				return tx.Total.Delete(key)
			}
			old, _, err := tx.Total.Get(key)
			return errors.Join(err, tx.Total.Put(&spelledv1.Total{Host: key.Host, Visits: old.GetVisits() + 1}))
		})
		visits := []*spelledv1.Visit{{Host: "a.example"}, {Host: "A.example", Forget: true}, {Host: "a.example."}, {Host: "A.EXAMPLE"}}
		if err := p.Append(t.Context(), visits...); err != nil {
			t.Fatal(err)
		}
		got, _, err := p.Tables.Total.Get(t.Context(), spelled.TotalKey{Host: "a.Example"})
		if got.GetHost() != "a.example" || got.GetVisits() != 2 {
			t.Errorf("got %v, %v", got, err)
		}
	})
}

func TestSpellingOfOtherClients(t *testing.T) {
	test := func(t *testing.T, w *keyWorld) {
		sites, good := w.Tables.Site, &spelledv1.Site{Host: "a", Path: "/", Service: "good"}
		w.raw("site.a./2F", good)
		w.raw("site.A./2F", &spelledv1.Site{Host: "A", Path: "/"})
		w.raw("site.a./2Fx/2F", &spelledv1.Site{Host: "a", Path: "/x"})
		w.raw("site.a=3A80./2F", &spelledv1.Site{Host: "a:80", Path: "/"})
		w.raw("site.b./2F", &spelledv1.Site{Host: "B", Path: "/"})
		want := map[string]string{
			"site.A./2F":      `KEY_NOT_CANONICAL: "A" is not canonical: write "a"; to remove this row, run: fold delete spelled.v1.Site --key site.A./2F`,
			"site.a./2Fx/2F":  "field path: KEY_NOT_CANONICAL",
			"site.a=3A80./2F": "field host: KEY_SEGMENT",
			"site.b./2F":      "field host: KEY_VALUE_MISMATCH",
		}
		for rej, err := range sites.Rejected(w.ctx) {
			testkit.Must(w.t, err)
			if text, ok := want[rej.Key]; !ok || !strings.Contains(rej.Error(), text) {
				t.Errorf("got %v, want %q", rej, text)
			}
			delete(want, rej.Key)
		}
		if len(want) > 0 {
			t.Errorf("not rejected: %v", want)
		}

		p, err := sites.Plan(w.ctx, []*spelledv1.Site{good}, spelled.SiteAll())
		testkit.Must(w.t, err)
		testkit.Value(p.Apply(w.ctx))
		for rej, err := range sites.Rejected(w.ctx) {
			t.Errorf("after pruning: %v, %v", rej, err)
		}
		row, _, _ := sites.Get(w.ctx, spelled.SiteKey{Host: "A"})
		if n, err := sites.Count(w.ctx, spelled.SiteAll()); n != 1 || !proto.Equal(row, good) {
			t.Errorf("after pruning: %d rows, %v, %v", n, row, err)
		}
	}
	withKeyWorld(t, test) // checks values without decoding them
	withKeyWorld(t, test, fold.Resident(spelled.SiteDesc))
}

// plainSiteKey is SiteKey as it is generated without the parts.
type plainSiteKey struct{ Host, Path string }

func (k plainSiteKey) AppendKey(dst []byte) ([]byte, error) {
	return runtime.WriteKey(dst, "site").ESC(k.Host).ESC(k.Path).End()
}

// plainSites returns the table Site without its parts.
func (w *keyWorld) plainSites() runtime.Schema[*runtime.Table[plainSiteKey, proto.Message]] {
	source := protodesc.ToFileDescriptorProto(spelledv1.File_spelled_v1_spelled_proto)
	proto.GetExtension(source.MessageType[0].Options, foldv1.E_Table).(*foldv1.Table).Part = nil
	file, err := protodesc.NewFile(source, protoregistry.GlobalFiles)
	testkit.Must(w.t, err)
	md := file.Messages().ByName("Site")
	desc := runtime.NewDesc(runtime.DescConfig[plainSiteKey, proto.Message]{
		Zero: dynamicpb.NewMessageType(md).Zero().Interface(),
		ParseKey: func(key string) (plainSiteKey, error) {
			r := runtime.ReadKey(key, "site")
			return runtime.ParsedKey(&r, plainSiteKey{r.ESC("host"), r.ESC("path")})
		},
		KeyOf: func(m proto.Message) (plainSiteKey, error) {
			get := m.ProtoReflect().Get
			return plainSiteKey{get(md.Fields().Get(0)).String(), get(md.Fields().Get(1)).String()}, nil
		},
	})
	return runtime.NewSchema("spelled", func(b *runtime.Binder) *runtime.Table[plainSiteKey, proto.Message] { return runtime.BindTable(b, desc) })
}

func TestSpellingIsTurnedOnAndOff(t *testing.T) {
	withKeyWorld(t, func(t *testing.T, w *keyWorld) {
		rows := []*spelledv1.Site{siteAt(shopKey, "canonical"), {Host: "B.example", Service: "other"}}
		for _, row := range rows {
			w.raw(runtime.KeyString(plainSiteKey{row.Host, row.Path}), row)
		}
		disk := foldtest.Disk()
		plainHas := func(k plainSiteKey) {
			t.Helper()
			db := foldtest.Open(t, w.plainSites(), disk, w.sameBucket)
			if ok, err := db.Tables.Has(w.ctx, k); !ok {
				t.Errorf("the plain table lacks %v: %v", k, err)
			}
			testkit.Must(w.t, db.Close())
		}
		spelledHas := func(wantRows uint64, wantRejected int) {
			t.Helper()
			db := foldtest.Open(t, spelled.Spelled, disk, w.sameBucket)
			testkit.Must(w.t, db.Sync(w.ctx))
			rejected := 0
			for range db.Tables.Site.Rejected(w.ctx) {
				rejected++
			}
			if n, err := db.Tables.Site.Count(w.ctx, spelled.SiteAll()); n != wantRows || rejected != wantRejected {
				t.Errorf("%d rows and %d rejections: %v", n, rejected, err)
			}
			for _, err := range db.Tables.Site.MatchByURL(w.ctx, "b.example", "/") {
				testkit.Must(w.t, err) // an entry without a row
			}
			testkit.Must(w.t, db.Close())
		}
		plainHas(plainSiteKey{Host: "B.example"})
		spelledHas(1, 1)
		plainHas(plainSiteKey{Host: "B.example"})

		p, err := w.Tables.Site.Plan(w.ctx, rows, spelled.SiteAll())
		if err != nil || p.Added != 1 || p.Deleted != 1 || p.Unchanged != 1 {
			t.Fatalf("plan: %+v, %v", p, err)
		}
		testkit.Value(p.Apply(w.ctx))
		spelledHas(2, 0)
		plainHas(plainSiteKey{Host: "b.example", Path: "/"})
	})
}
