package runtime_test

import (
	"errors"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/typedfold/fold/internal/testkit"
	cd "github.com/typedfold/fold/internal/testkit/foldtest/gen/codec/v1/codecv1fold"
	judgev1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/judge/v1"
	jd "github.com/typedfold/fold/internal/testkit/foldtest/gen/judge/v1/judgev1fold"
	"github.com/typedfold/fold/internal/testkit/rig"
	"github.com/typedfold/fold/runtime"
)

func leaseKey(region string) jd.LeasesKey {
	return jd.LeasesKey{Region: region, Tenant: "t", Since: runtime.TimeOf(time.Unix(9, 5)), N: 3}
}

func lease(note string) *judgev1.Leases {
	return &judgev1.Leases{Tenant: new("t"), N: 3, Note: note}
}

// A row that has some of its key in the key only goes through its writer, the bucket and a fold.
func TestKeyedWriter(t *testing.T) {
	rig.EachBackend(t, func(t *testing.T, b rig.Backend) {
		ctx, log := testkit.Context(t), rig.NewLog()
		w := jd.NewLeasesWriter(log)
		k := leaseKey("eu.1")
		rev, err := w.CreateAt(ctx, k, lease("a"))
		if err != nil || rev.Key() != k {
			t.Fatalf("%v, %v", rev, err)
		}
		var exists *runtime.ExistsError
		if _, err := w.CreateAt(ctx, k, lease("b")); !errors.As(err, &exists) {
			t.Errorf("created twice: %v", err)
		}
		if rev, err = w.UpdateAt(ctx, k, lease("c"), rev); err != nil {
			t.Fatal(err)
		}
		var conflict *runtime.ConflictError
		if _, err := w.UpdateAt(ctx, k, lease("d"), runtime.NewRev(k, 1)); !errors.As(err, &conflict) {
			t.Errorf("an old revision: %v", err)
		}
		var other *runtime.RevError[jd.LeasesKey]
		if _, err := w.UpdateAt(ctx, leaseKey("us"), lease("e"), rev); !errors.As(err, &other) {
			t.Errorf("a revision of another key: %v", err)
		}
		if _, err := w.PutAt(ctx, leaseKey("us"), lease("f")); err != nil {
			t.Fatal(err)
		}
		if err := w.Delete(ctx, leaseKey("us")); err != nil {
			t.Fatal(err)
		}
		_, err = w.Mutate(ctx, leaseKey("zz"), func(m *judgev1.Leases, exists bool) (*judgev1.Leases, error) {
			if exists {
				t.Error("a row that was never written exists")
			}
			return lease("g"), nil
		})
		if err != nil {
			t.Fatal(err)
		}
		rev, err = w.Mutate(ctx, leaseKey("zz"), func(m *judgev1.Leases, exists bool) (*judgev1.Leases, error) {
			m.Note += "h"
			return m, nil
		})
		if err != nil {
			t.Fatal(err)
		}

		builder := runtime.NewBuilder(log, rig.OpenStore(t, b, t.TempDir()), runtime.Options{Logger: rig.Quiet})
		leases, err := jd.RegisterLeases(builder)
		if err != nil {
			t.Fatal(err)
		}
		f, err := builder.Start(ctx)
		if err != nil {
			t.Fatal(err)
		}
		if err := f.WaitApplied(ctx, rev); err != nil {
			t.Fatal(err)
		}
		var got []string
		for row, err := range leases.Range(ctx, runtime.Incl(leaseKey("eu.1")), runtime.Unbounded[jd.LeasesKey]()) {
			if err != nil {
				t.Fatal(err)
			}
			got = append(got, row.Key.Region+" "+row.Value.GetNote())
		}
		if len(got) != 2 || got[0] != "eu.1 c" || got[1] != "zz gh" {
			t.Errorf("rows %q", got)
		}
		if err := f.Close(); err != nil {
			t.Fatal(err)
		}
	})
}

// The key fields of the value must agree with the given key.
func TestKeyedWriterRefuses(t *testing.T) {
	ctx, log := testkit.Context(t), rig.NewLog()
	w := jd.NewLeasesWriter(log)
	k := leaseKey("eu")
	for _, c := range []struct {
		name  string
		k     jd.LeasesKey
		v     *judgev1.Leases
		code  runtime.RejectCode
		field string
	}{
		{"another tenant", k, &judgev1.Leases{Tenant: new("u"), N: 3}, runtime.KeyValueMismatch, "tenant"},
		{"another number", k, &judgev1.Leases{Tenant: new("t"), N: 4}, runtime.KeyValueMismatch, "n"},
		{"no tenant", k, &judgev1.Leases{N: 3}, runtime.KeyFieldUnset, "tenant"},
		{"no message", k, nil, runtime.ValueDecode, ""},
		{"no such instant", jd.LeasesKey{Tenant: "t", Since: runtime.Time{Nanos: -1}, N: 3}, lease("a"), runtime.KeySegment, "since"},
	} {
		_, err := w.PutAt(ctx, c.k, c.v)
		var rej *runtime.Rejection
		if !errors.As(err, &rej) || rej.Code != c.code || rej.Field != c.field {
			t.Errorf("%s: %v, want %v of %q", c.name, err, c.code, c.field)
		}
	}
	if _, err := w.Mutate(ctx, k, func(*judgev1.Leases, bool) (*judgev1.Leases, error) {
		return &judgev1.Leases{Tenant: new("u")}, nil
	}); err == nil {
		t.Error("Mutate wrote another key's value")
	}
	if _, err := runtime.NewWriter(log, jd.LeasesDesc).Put(ctx, lease("a")); err == nil {
		t.Error("a Writer wrote a value that does not say its key")
	}
	if info, err := log.Info(ctx); err != nil || info.Last != 0 {
		t.Errorf("something was sent: %v, %v", info.Last, err)
	}
}

// A table bound by FILL clears the key fields when it writes, and a fold restores them.
func TestKeyedWriterFills(t *testing.T) {
	ctx, log := testkit.Context(t), rig.NewLog()
	k := jd.FilledLeasesKey{Region: "\xFF", Tenant: "t"}
	v := &judgev1.FilledLeases{Tenant: "t", Note: "n"}
	if _, err := jd.NewFilledLeasesWriter(log).PutAt(ctx, k, v); err != nil {
		t.Fatal(err)
	}
	e := entry(t, log, "filledleases.FF.t")
	var sent judgev1.FilledLeases
	if err := proto.Unmarshal(e.Value, &sent); err != nil || sent.GetTenant() != "" || sent.GetNote() != "n" {
		t.Errorf("sent %v, %v", &sent, err)
	}
	ev, rej := jd.ParseFilledLeases(e.Update)
	if rej != nil || ev.Key != k || !proto.Equal(ev.New, v) {
		t.Errorf("%v, %v", ev, rej)
	}
	if v.GetTenant() != "t" {
		t.Error("the caller's message was changed")
	}
}

// The text of a key takes one allocation: itself.
func TestKeyTextAllocations(t *testing.T) {
	k := leaseKey("region.of.a.long.name")
	var text string
	if got := testing.AllocsPerRun(200, func() { text = k.String() }); got > 1+poolSlack || text == "" {
		t.Errorf("%v allocations for %q", got, text)
	}
}

func TestDeleteRevCanBeWaitedFor(t *testing.T) {
	log, ctx := rig.NewLog(), testkit.Context(t)
	log.Set("text.a", "x")
	log.Set("rawone", "x")
	texts, one := rig.StartCodec(t, log, cd.RawTextDesc, runtime.Options{}), rig.StartCodec(t, log, cd.RawOneDesc, runtime.Options{})
	k := cd.RawTextKey{Name: "a"}
	keyed := testkit.Value(cd.NewRawTextWriter(log).DeleteRev(ctx, k))
	plain := testkit.Value(cd.NewRawOneWriter(log).DeleteRev(ctx, cd.RawOneKey{}, runtime.Purge()))
	if err := errors.Join(texts.Fold.WaitApplied(ctx, keyed), one.Fold.WaitApplied(ctx, plain)); err != nil || keyed.Key() != k || keyed.Seq() != 3 || plain.Seq() != 4 {
		t.Fatalf("revisions %v and %v: %v", keyed, plain, err)
	}
	if _, ok := rig.Get(t, texts.Table, k); ok {
		t.Error("the row is still there")
	}
}
