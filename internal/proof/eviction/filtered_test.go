package eviction

import (
	"errors"
	"testing"
	"time"

	"github.com/typedfold/fold"
	routesv1 "github.com/typedfold/fold/examples/routes/gen/routes/v1"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/runtime/kv"
)

func TestFilteredMirrorIsNotBehindTheKeysThatItLeavesOut(t *testing.T) {
	for name, config := range map[string]fold.BucketConfig{
		"max age": {MaxAge: ageLimit},
		"markers": withMarkers(),
		"size":    {MaxBytes: sizeLimit, MaxValueSize: valueLimit, DiscardOld: true},
	} {
		t.Run(name, func(t *testing.T) {
			s := scenario{config: config, mirrored: true, filter: "$KV." + originBucket + ".route.>"}
			playSteps(t, s, func(f *fleet) {
				f.addSite()
				m := f.members[0]
				f.put(tableKey(0))
				f.pause(time.Second)

				writeOtherKeys := func() {
					for i := range 2 * sizeLimit / valueLimit {
						value := make([]byte, valueLimit-100)
						testkit.Value(f.origin.Put(f.ctx, "filler."+tableKey(i).Domain, value, kv.PutOptions{}))
					}
				}
				writeOtherKeys()
				f.pause(3 * ageLimit)
				f.leave(m, stopped)
				f.comeBack(m)
				f.pause(3 * ageLimit)
				writeOtherKeys()

				if config.DiscardOld { // the mirror still has the first row, which the origin would take for absent
					f.pause(5 * time.Second)
					f.put(tableKey(1))
				} else {
					f.mutateKeptRow(m, tableKey(0))
				}
				f.wantDoubt(m, false)
			})
		})
	}
}

func (f *fleet) mutateKeptRow(m *member, key routeKey) {
	change := func(r *routesv1.Route, exists bool) (*routesv1.Route, error) {
		if !exists {
			return nil, errors.New("the row is absent")
		}
		r.Origin = "changed"
		return r, nil
	}
	if _, err := m.db.Tables.Route.Mutate(testkit.Within(f.t, 10*time.Second), key, change); err != nil {
		f.fail("Mutate of a kept row: got %v, want no error", err)
	}
}
