//lint:file-ignore SA1019 These tests keep the names of the first release.

package compat

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/typedfold/fold/internal/proof/compat/testdata/old"
	"github.com/typedfold/fold/internal/proof/compat/testdata/old/oldfold"
	"github.com/typedfold/fold/internal/testkit"
	runtime "github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/kv/kvtest"
)

const (
	uuid          = "00000000-0000-0000-0000-000000000001"
	sampleKeyText = "sample.v1.eu-1.00FF.1.nz4.b42.-7.8.hex.7FFFFFFF.8000000000000003.0000002A.00000000000000FF.MODE_ON." +
		uuid + ".pj1796040000500000000.pa1500000000.end"
)

// The only rows of their tables, in the fixtures too.
var (
	id        = [16]byte{15: 1}
	at, took  = time.Unix(1796040000, 5e8), 1500 * time.Millisecond
	sampleKey = oldfold.SampleKey{
		SourceName: "eu-1", Blob: "\x00\xff", On: true, I: -5, U: 42, Di: -7, Du: 8, Hi: -1, Hl: 3, Hu: 42, Hul: 255,
		Mode: old.Mode_MODE_ON, ID: id, At: runtime.TimeOf(at), Took: runtime.SpanOf(took),
	}
	sample = &old.Sample{
		Source: &old.Sample_Source{Name: "eu-1"}, Blob: []byte{0, 0xFF}, On: new(true), I: -5, U: 42, Di: -7, Du: 8, Hi: -1, Hl: 3, Hu: 42, Hul: 255,
		Mode: old.Mode_MODE_ON, Id: id[:], At: timestamppb.New(at), Took: durationpb.New(took), Tags: []string{"x", "y"},
	}
	pageKey  = oldfold.PageKey{Site: id, Path: "etc/app.conf"}
	page     = &old.Page{Site: uuid, Body: []byte("hello")}
	settings = &old.Settings{MaxConns: 9}
)

// checkOtherTables reads the tables other than Route by key, prefix and index.
func checkOtherTables(t *testing.T, n node) {
	ctx := testkit.Context(t)
	s := testkit.Value(n.Snapshot())
	defer s.Close()
	equalProto(t, found(n.samples.At(s).Get(ctx, sampleKey)), sample)
	resident, _ := n.samples.Peek(sampleKey)
	equalProto(t, resident, sample)
	equal(t, join(n.samples.Keys(ctx, oldfold.SampleBySourceName("eu-1")), oldfold.SampleKey.String), sampleKeyText)
	equal(t, join(n.samples.ListByNumbers(ctx, true, -5, -7, 42, "y"), func(r oldfold.SampleRow) string { return r.Key.String() }), sampleKeyText)
	equal(t, testkit.Value(n.samples.CountByStart(ctx, sampleKey.At, sampleKey.Took)), 1)
	equal(t, testkit.Value(n.samples.CountByStart(ctx, sampleKey.At, runtime.Span{})), 0)
	equal(t, found(n.samples.GetByLength(ctx, sampleKey.Took, sampleKey.At)).Key, sampleKey)
	row := found(n.pages.First(ctx, oldfold.PageBySite(id)))
	equal(t, row.Key, pageKey)
	equalProto(t, row.Value, page)
	equalProto(t, found(n.settings.Last(ctx, oldfold.SettingsAll())).Value, settings)
}

// The exact keys and values matter: nodes of the first release may read the same bucket.
func TestGeneratedEncodings(t *testing.T) {
	ctx, bucket := testkit.Context(t), kvtest.NewLog(kvtest.Options{Bucket: "edge"})
	testkit.Value(oldfold.NewSampleWriter(bucket).Put(ctx, sample))
	testkit.Value(oldfold.NewPageWriter(bucket).CreateAt(ctx, pageKey, page))
	testkit.Value(oldfold.NewSettingsWriter(bucket).Put(ctx, settings))
	entry := func(key string) runtime.RawEntry { return testkit.Value(bucket.Entry(ctx, key)).Update }
	equal(t, string(entry(sampleKeyText).Value), "\x0a\x00\x82\x01\x01x\x82\x01\x01y") // an empty source, and the tags
	equal(t, string(entry("page."+uuid+".etc.app/2Econf").Value), "hello")
	equal(t, string(entry("settings.global").Value), `{"maxConns":9}`)
	checkOtherTables(t, start(t, bucket, emptyStore(t), runtime.Options{}))

	event, rejection := oldfold.ParseSample(entry(sampleKeyText))
	equal(t, rejection, nil)
	equal(t, event.Key, sampleKey)
	equalProto(t, event.New, sample)

	code := func(_ any, err error) runtime.RejectCode {
		if r, ok := errors.AsType[*runtime.Rejection](err); ok {
			return r.Code
		}
		return 0
	}
	equal(t, code(oldfold.ParseSampleKey(strings.TrimSuffix(sampleKeyText, ".end"))), runtime.KeyNoPattern)
	equal(t, code(oldfold.SampleKeyOf(&old.Sample{})), runtime.KeyFieldUnset)
	equal(t, code(oldfold.NewPageWriter(bucket).PutAt(ctx, oldfold.PageKey{Path: "p"}, page)), runtime.KeyValueMismatch)
}

func TestGeneratedReadsAndWrites(t *testing.T) {
	ctx, bucket := testkit.Context(t), kvtest.NewLog(kvtest.Options{Bucket: "edge"})
	n, w := start(t, bucket, emptyStore(t), runtime.Options{}), oldfold.NewRouteWriter(bucket)
	key := func(domain string) oldfold.RouteKey { return oldfold.RouteKey{Tenant: "t", Domain: domain} }
	row := func(domain, node string) *old.Route { return &old.Route{Tenant: "t", Domain: domain, Node: node} }

	first := testkit.Value(w.Create(ctx, row("a", "n1")))
	testkit.Must(t, n.WaitApplied(ctx, first))
	before := testkit.Value(n.Snapshot())
	defer before.Close()
	next, stop := iter.Pull2(n.routes.Watch(ctx, []oldfold.RoutePrefix{oldfold.RouteByTenant("t")}, runtime.WithInitial(), runtime.WithOld()))
	defer stop()
	event, err, _ := next()
	testkit.Must(t, err)
	equal(t, event.Rev, first)

	testkit.Value(w.Update(ctx, row("a", "n2"), first))
	event, err, _ = next()
	testkit.Must(t, err)
	equalProto(t, event.New, row("a", "n2"))
	equalProto(t, found(event.Old()), row("a", "n1"))
	if err := w.Delete(ctx, key("a"), runtime.At(first)); !errors.As(err, new(*runtime.ConflictError)) {
		t.Errorf("delete at an old revision: %v", err)
	}

	batch := runtime.NewBatch(bucket)
	w.PutIn(batch, row("c", "n1"))
	w.CreateIn(batch, row("e", "n1"))
	oldfold.NewPageWriter(bucket).PutInAt(batch, pageKey, page)
	testkit.Must(t, batch.Commit(ctx))
	rev, _ := w.RevIn(batch, key("e"))
	equal(t, rev, runtime.NewRev(key("e"), 4))
	testkit.Must(t, n.WaitApplied(ctx, testkit.Value(w.Mutate(ctx, key("c"), func(r *old.Route, _ bool) (*old.Route, error) {
		return row("c", r.GetNode()+"0"), nil
	}))))

	all := oldfold.RouteAll()
	equal(t, join(n.routes.At(before).List(ctx, all), route), "t/a=n1@1")
	equal(t, join(n.routes.List(ctx, all, runtime.Reverse(), runtime.Limit(2)), route), "t/e=n1@4, t/c=n10@6")
	equal(t, join(n.routes.Range(ctx, runtime.Excl(key("a")), runtime.Incl(key("c"))), route), "t/c=n10@6")
	equal(t, route(found(n.routes.Floor(ctx, all, key("b")))), "t/a=n2@2")
	equal(t, route(found(n.routes.Ceil(ctx, all, key("d")))), "t/e=n1@4")
	equal(t, testkit.Value(n.routes.Has(ctx, key("b"))), false)
	var into old.Page
	equal(t, testkit.Value(n.pages.GetInto(ctx, pageKey, &into)), true)
	equalProto(t, &into, page)
}

// recorder implements only the Apply hook.
type recorder struct {
	oldfold.UnimplementedRouteHooks
	applied []string
}

func (r *recorder) ApplyRoute(_ context.Context, events []oldfold.RouteEvent) error {
	for _, e := range events {
		r.applied = append(r.applied, fmt.Sprintf("%v %v=%s@%d", e.Op, e.Key, e.New.GetNode(), e.Rev.Seq()))
	}
	return nil
}

func TestGeneratedHooks(t *testing.T) {
	ctx, bucket, path := testkit.Context(t), kvtest.NewLog(kvtest.Options{Bucket: "edge"}), t.TempDir()
	run := func(hooks oldfold.RouteHooks, domain string) {
		n := start(t, bucket, openStore(t, "pebble", path), runtime.Options{}, oldfold.WithRouteHooks(hooks))
		testkit.Must(t, n.WaitApplied(ctx, testkit.Value(oldfold.NewRouteWriter(bucket).Put(ctx, &old.Route{Tenant: "t", Domain: domain, Node: "n1"}))))
		testkit.Must(t, n.Close())
	}
	var r recorder
	var loaded string
	run(&r, "a")
	run(oldfold.RouteHookFuncs{Apply: r.ApplyRoute}, "b")
	// A pointer is called through the generated methods, a value through its fields.
	run(&oldfold.RouteHookFuncs{Load: func(_ context.Context, rows oldfold.RouteRows) error {
		loaded = join(rows, route)
		return nil
	}}, "c")
	equal(t, strings.Join(r.applied, ", "), "put route.t.a=n1@1, put route.t.b=n1@2")
	equal(t, loaded, "t/a=n1@1, t/b=n1@2")
}
