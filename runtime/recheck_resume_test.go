package fold_test

import (
	"errors"
	"testing"

	"github.com/typedfold/fold/internal/testkit/rig"
	runtime "github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/store"
)

// A supervisor ends each start after a few commits.
func TestStartsThatAreAllCutShortFinishTheWork(t *testing.T) {
	t.Parallel()
	const validate = "validate: true "
	for name, test := range map[string]struct {
		next  itemRelease
		rows  int
		chunk int
	}{
		"other rules":  {itemRelease{options: validate, edit: [2]string{"n = 2", "n = 2 [deprecated = true]"}}, 400, 2},
		"other limits": {itemRelease{options: validate + "max_value_bytes: 20"}, 100, 2},
		"new indexes": {itemRelease{options: validate + `index: {name: "a" fields: "text"}
			index: {name: "b" fields: ["text", "n"]}
			index: {name: "c" fields: ["n", "text"]} index: {name: "d" fields: ["n", "id"]}`}, 18_000, 20_000},
	} {
		t.Run(name, func(t *testing.T) {
			a, dir, b := newAdoption(t, "CODEC_PROTO", false), t.TempDir(), rig.Backends[1]
			a.fill(test.rows)
			a.log.Set("item.k000001", "\xff")
			a.log.Set("item.z", rig.ItemProto("z", 1, "bad", 0))
			validator := rig.RunOptions{Table: []runtime.TableOption{runtime.WithValidator(ruleInOption{})}}
			itemRelease{options: validate}.start(t, a.codec, b, dir, a.log, validator).End()

			cut := validator
			cut.Prepare = refoldRows(test.chunk)
			cut.BeforeApply = func(n int, _ *store.Batch, _ kv.Cursor) error {
				if n > 3 {
					return errInjected
				}
				return nil
			}
			next := test.next.schema(t, a.codec)
			l, err := rig.TryRun(t, b, dir, a.log, next, cut)
			starts := 1
			for ; errors.Is(err, errInjected) && starts < 100; starts++ {
				l, err = rig.TryRun(t, b, dir, a.log, next, cut)
			}
			if err != nil || starts == 1 {
				t.Fatalf("start %d returns %v; want several, and no error", starts, err)
			}
			want := answersAndEnd(test.next.start(t, a.codec, b, t.TempDir(), a.log, validator))
			if diff := rig.DiffMaps(answersAndEnd(l), want); diff != "" {
				t.Errorf("after %d starts, the node differs from a new one:\n%.2000s", starts, diff)
			}
		})
	}
}
