package compat

import (
	"errors"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/typedfold/fold/internal/proof/compat/testdata/old"
	"github.com/typedfold/fold/internal/proof/compat/testdata/old/oldfold"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/runtime"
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
