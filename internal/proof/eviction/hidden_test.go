package eviction

import (
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/runtime/kv"
)

// These tests have the losses that leave the fewest traces, and that the seeded histories don't reach.

func withMarkers() fold.BucketConfig { return fold.BucketConfig{MaxAge: ageLimit, MarkerTTL: ageLimit} }

func playSteps(t *testing.T, s scenario, steps func(*fleet)) {
	s.name = t.Name()
	s.met = map[string]int{}
	natstest.Virtual(t, func(t *testing.T) { steps(newFleet(t, s)) })
}

func (f *fleet) wantDoubt(m *member, want bool) {
	f.t.Helper()
	if got := f.within(20*time.Second, m.doubts); got != want {
		f.fail("%s has a doubt: %t, want %t", m.name, got, want)
	}
}

func TestPurgeWhoseTTLHasEndedIsADoubt(t *testing.T) {
	playSteps(t, scenario{config: withMarkers(), sawTTL: true}, func(f *fleet) {
		m := f.add("a", originBucket)
		f.put(tableKey(0))
		f.pause(3 * ageLimit)
		f.leave(m, stopped)

		bucket := testkit.Value(f.js.KeyValue(f.ctx, originBucket))
		testkit.Must(t, bucket.Purge(f.ctx, tableKey(0).String(), jetstream.PurgeTTL(time.Second)))
		f.put(tableKey(1))
		f.pause(3 * time.Second)

		f.comeBack(m)
		f.wantDoubt(m, true)
	})
}

func TestLongAbsenceMayHideACompactedDelete(t *testing.T) {
	playSteps(t, scenario{config: fold.BucketConfig{MaxAge: 24 * time.Hour}}, func(f *fleet) {
		m := f.add("a", originBucket)
		f.put(tableKey(0))
		f.pause(time.Second)

		for _, c := range []struct {
			absence time.Duration
			routine bool
		}{{time.Minute, true}, {time.Hour, false}, {time.Minute, false}} {
			f.leave(m, stopped)
			f.put(tableKey(0))
			f.put(tableKey(0))
			f.pause(c.absence)
			f.comeBack(m)

			f.within(auditTime, func() bool { return m.db.Status().Unproven })
			if s := m.db.Status(); !s.Unproven || s.RoutineAudit != c.routine {
				f.fail("after %v, the audit is routine: %t; want an unproven one, and %t",
					c.absence, s.RoutineAudit, c.routine)
			}
		}
	})
}

func TestCompactionDoesNotHideAnOverrun(t *testing.T) {
	config := fold.BucketConfig{MaxBytes: sizeLimit, MaxValueSize: valueLimit, DiscardOld: true}
	playSteps(t, scenario{config: config}, func(f *fleet) {
		m := f.add("a", originBucket)
		f.put(tableKey(0))
		f.pause(time.Second)
		f.leave(m, stopped)

		f.put(tableKey(0))
		bucket := testkit.Value(f.js.KeyValue(f.ctx, originBucket))
		const fillers = 2 * sizeLimit / valueLimit
		for i := range fillers {
			testkit.Value(bucket.Put(f.ctx, "filler."+tableKey(i).Domain, make([]byte, valueLimit-100)))
		}
		for i := range fillers {
			testkit.Must(t, bucket.Delete(f.ctx, "filler."+tableKey(i).Domain))
		}
		f.pause(31 * time.Minute)
		testkit.Must(t, bucket.PurgeDeletes(f.ctx))
		f.put(tableKey(1))

		f.comeBack(m)
		f.wantDoubt(m, true)
	})
}

func TestRestartAfterAQuietHourIsNoDoubtUnderASizeLimit(t *testing.T) {
	config := fold.BucketConfig{MaxBytes: sizeLimit, MaxValueSize: valueLimit, DiscardOld: true}
	playSteps(t, scenario{config: config}, func(f *fleet) {
		m := f.add("a", originBucket)
		f.put(tableKey(0))
		f.pause(time.Hour)
		f.leave(m, stopped)

		for range 2 * sizeLimit / valueLimit {
			f.put(tableKey(0))
		}
		f.comeBack(m)
		f.wantDoubt(m, false)
	})
}

func TestSiteNoticesALossBehindAPermanentMessage(t *testing.T) {
	for name, loses := range map[string]bool{"a loss": true, "a quiet outage": false} {
		t.Run(name, func(t *testing.T) {
			playSteps(t, scenario{config: withMarkers(), mirrored: true}, func(f *fleet) {
				f.addSite()
				m := f.members[0]

				// It pins the first revision, as a fence record does.
				pin := nats.NewMsg("$KV." + originBucket + ".pin")
				pin.Header.Set(jetstream.MsgTTLHeader, "never")
				testkit.Value(f.js.PublishMsg(f.ctx, pin))
				f.put(tableKey(0))
				f.pause(3 * ageLimit)

				f.cutSite()
				if loses {
					f.put(tableKey(0))
				}
				f.pause(3 * ageLimit)
				f.restoreSite()
				f.awaitMirror()
				f.pause(30 * time.Second)

				f.leave(m, stopped)
				f.burst(tableKey(1))
				f.pause(time.Second)
				f.comeBack(m)
				f.wantDoubt(m, loses)
			})
		})
	}
}

func TestSiteNoticesAnOverrunAfterWhichTheRowsHaveShrunk(t *testing.T) {
	config := fold.BucketConfig{MaxBytes: sizeLimit, MaxValueSize: valueLimit, DiscardOld: true}
	playSteps(t, scenario{config: config, mirrored: true}, func(f *fleet) {
		f.addSite()
		f.put(tableKey(0))
		f.pause(time.Second)

		f.cutSite()
		f.put(tableKey(0))
		for _, size := range []int{valueLimit - 100, 1} {
			for i := range 2 * sizeLimit / valueLimit {
				testkit.Value(f.origin.Put(f.ctx, "filler."+tableKey(i).Domain, make([]byte, size), kv.PutOptions{}))
			}
		}
		f.pause(10 * time.Second)
		f.restoreSite()
		f.awaitMirror()

		if first := f.mirror().State.FirstSeq; first != 1 {
			f.fail("the mirror begins at revision %d, want it to have kept its first message", first)
		}
		f.wantDoubt(f.members[0], true)
	})
}
