package fold_test

import (
	"errors"
	"slices"
	"testing"

	"github.com/typedfold/fold/internal/testkit"
	foldtestv2 "github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v2"
	ft2 "github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v2/foldtestv2fold"
	fold "github.com/typedfold/fold/runtime"
)

// wordKey is the pattern and the only key of a table beside route2.{id}, whose variable is an integer.
type wordKey struct{}

func (wordKey) key() string { return "route2.meta" }

func (k wordKey) AppendKey(dst []byte) ([]byte, error) { return append(dst, k.key()...), nil }

// TestTablesThatDifferOnlyInEncoding registers n (route2.{id}) and w (route2.meta) in the given order at each start. A
// table that an earlier start lacked checks the stored rows.
func TestTablesThatDifferOnlyInEncoding(t *testing.T) {
	desc := fold.NewDesc(fold.DescConfig[wordKey, *strange[wordKey]]{ParseKey: func(string) (wordKey, error) { return wordKey{}, nil }})
	for _, starts := range [][]string{{"nw"}, {"wn"}, {"w", "wn"}, {"n", "nw"}, {"nw", "w", "nw"}} {
		check := func(err error) {
			t.Helper()
			if err != nil {
				t.Fatalf("%v: %v", starts, err)
			}
		}
		ctx, dir, log := testkit.Context(t), t.TempDir(), newLog()
		set(t, log, "route2.a1", &foldtestv2.Route{Id: 1})
		log.Set("route2.meta", "\n\x01x")
		log.Set("route2.neither", "")
		var f *fold.Fold
		var numbers ft2.RouteTable
		var word *fold.Table[wordKey, *strange[wordKey]]
		var err error
		for _, order := range starts {
			if f != nil {
				check(f.Close())
			}
			b := fold.NewBuilder(log, openStore(t, backends[0], dir), fold.Options{Logger: quiet})
			for _, table := range order {
				if table == 'n' {
					numbers, err = ft2.RegisterRoute(b)
				} else {
					word, err = fold.Register(b, desc)
				}
				check(err)
			}
			f, err = b.Start(ctx)
			check(err)
			check(f.WaitHydrated(ctx))
		}
		n, err1 := numbers.Count(ctx, ft2.RouteAll())
		has, err2 := word.Has(ctx, wordKey{})
		check(errors.Join(err1, err2))

		check(f.WaitApplied(ctx, fold.Seq(log.Set("route2.meta", "\xff"))))
		var rejected []string
		for r, err := range numbers.Rejected(ctx) {
			check(err)
			rejected = append(rejected, r.Key)
		}
		if n != 1 || !has || !slices.Equal(rejected, []string{"route2.neither"}) {
			t.Errorf("%v: route2.meta exists: %v; route2.{id} has %d rows and rejects %v", starts, has, n, rejected)
		}
		check(f.Close())
	}
}
