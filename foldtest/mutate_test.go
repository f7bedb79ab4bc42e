package foldtest_test

import (
	"context"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/foldtest"
	"github.com/typedfold/fold/internal/testkit"
	judge "github.com/typedfold/fold/internal/testkit/foldtest/gen/judge/v1/judgev1fold"
	spelledv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/spelled/v1"
	spelled "github.com/typedfold/fold/internal/testkit/foldtest/gen/spelled/v1/spelledv1fold"
	"github.com/typedfold/fold/runtime"
)

type mutable[K fold.Key, V proto.Message] interface {
	Mutate(context.Context, K, func(V, bool) (V, error)) (fold.Rev[K], error)
	Get(context.Context, K) (V, bool, error)
}

// createByMutate writes what Mutate gives it for an absent row, checks that reads get the same, and returns it.
func createByMutate[K fold.Key, V proto.Message](t *testing.T, table mutable[K, V], k K) (given V) {
	t.Helper()
	_, err := table.Mutate(t.Context(), k, func(row V, exists bool) (V, error) {
		given = proto.CloneOf(row)
		if exists {
			t.Errorf("%v exists", k)
		}
		return row, nil
	})
	if got, ok, _ := table.Get(t.Context(), k); err != nil || !ok || !proto.Equal(got, given) {
		t.Errorf("key %v: the function got %v, Mutate returns %v, and Get %v", k, given, err, got)
	}
	return given
}

func TestMutateGivesAnAbsentRowTheFieldsOfItsKey(t *testing.T) {
	tables := foldtest.Open(t, judge.Test).Tables
	at, id := runtime.Time{Seconds: 5, Nanos: 6}, [16]byte{1, 2, 3}
	createByMutate(t, tables.Texts, testkit.Value(judge.ParseTextsKey("texts.a.b.63.64.e.f.g")))
	createByMutate(t, tables.Numbers, judge.NumbersKey{On: true, Mode: 1, I32: -1, S64: -2, U64: 3, H32: 4, H64: 5})
	createByMutate(t, tables.Times, judge.TimesKey{At: at, InnerTook: runtime.Span{Seconds: 7}, AtSeconds: 5})
	createByMutate(t, tables.Uuids, judge.UuidsKey{UUIDText: id, UUIDBytes: id})
	createByMutate(t, tables.FilledKeys, judge.FilledKeysKey{UUIDText: id, At: at, N: 2})
	createByMutate(t, tables.Leases, judge.LeasesKey{Region: "eu", Tenant: "acme", Since: at, N: 2})
	createByMutate(t, tables.KeyOnly, judge.KeyOnlyKey{Region: "eu", Path: "a/b"})

	sites := foldtest.Open(t, spelled.Spelled).Tables.Site
	if got := createByMutate[spelled.SiteKey, *spelledv1.Site](t, sites, shopUpper); got.GetHost() != shopKey.Host {
		t.Errorf("the function got %v, want the spelling of %v", got, shopKey)
	}
}
