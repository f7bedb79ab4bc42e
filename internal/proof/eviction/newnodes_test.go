package eviction

import (
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/internal/testkit"
)

func TestFirstNodeOfAYoungBucket(t *testing.T) {
	for name, c := range map[string]struct {
		before func(*fleet)
		doubt  bool
	}{
		"young": {func(*fleet) {}, false},
		"old":   {func(f *fleet) { f.pause(ageLimit / 2) }, true},
		"with a size limit": {func(f *fleet) {
			f.configure(func(c *jetstream.StreamConfig) {
				c.Discard = jetstream.DiscardOld
				c.MaxMsgs = 1
			})
		}, true},
		"with sources": {func(f *fleet) {
			testkit.Value(f.js.CreateStream(f.ctx, jetstream.StreamConfig{Name: "other"}))
			f.configure(func(c *jetstream.StreamConfig) { c.Sources = []*jetstream.StreamSource{{Name: "other"}} })
		}, true},
		"after a higher max age has hidden an eviction": {func(f *fleet) {
			earlier := f.add("earlier", originBucket)
			f.pause(ageLimit / 4)
			f.stop(earlier) // it has left an artifact

			f.put(tableKey(2))
			f.pause(ageLimit + time.Second)
			f.configure(func(c *jetstream.StreamConfig) { c.MaxAge = 24 * time.Hour })
		}, true},
	} {
		t.Run(name, func(t *testing.T) {
			playSteps(t, scenario{config: fold.BucketConfig{MaxAge: ageLimit}}, func(f *fleet) {
				f.put(tableKey(0))
				f.put(tableKey(1))
				f.put(tableKey(0))
				c.before(f)

				m := f.add("a", originBucket)
				f.pause(time.Second)
				if got := m.doubts(); got != c.doubt {
					f.fail("%s has a doubt: %t, want %t", m.name, got, c.doubt)
				}
			})
		})
	}
}

// With TTLs, any revision may have been evicted. So both nodes begin with the same gaps, but only one has seen the row.
func TestNewNodeTakesTheRowsOfAPeerWithTheSameDoubt(t *testing.T) {
	config := fold.BucketConfig{MaxAge: ageLimit}
	playSteps(t, scenario{config: config, noArtifacts: true}, func(f *fleet) {
		f.configure(func(c *jetstream.StreamConfig) { c.AllowMsgTTL = true })
		f.put(tableKey(0))
		f.pause(ageLimit + time.Second)
		f.put(tableKey(1))
		f.add("a", originBucket)
		f.pause(ageLimit + time.Second)

		if rows := f.rows(f.add("b", originBucket)); len(rows) != 1 {
			f.fail("the new node has the rows %v, want the one that its peer has", rows)
		}
	})
}

func TestNewNodeOpensBesideABusyKey(t *testing.T) {
	config := fold.BucketConfig{MaxAge: ageLimit, MaxBytes: 64 << 20, MaxValueSize: valueLimit, DiscardOld: true}
	playSteps(t, scenario{config: config}, func(f *fleet) {
		f.add("a", originBucket)
		f.put(tableKey(0))
		f.pause(ageLimit + time.Second)

		// Each of the peer's artifacts is followed by a gap before the new node looks at it.
		stop := make(chan struct{})
		stopped := make(chan struct{})
		go func() {
			defer close(stopped)
			for {
				select {
				case <-stop:
					return
				case <-time.After(20 * time.Millisecond): // Real time: none passes, since the fleet is virtual.
					f.send(tableKey(1), f.newRow(tableKey(1)))
				}
			}
		}()
		defer func() {
			close(stop)
			<-stopped
		}()

		f.pause(time.Second)
		m := f.add("b", originBucket)
		if !f.isWell(m) {
			f.fail("%s, with %s", m, f.describeWrongRows(m))
		}
	})
}
