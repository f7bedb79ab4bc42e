package eviction

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/internal/follow/problem"
	"github.com/typedfold/fold/internal/testkit"
)

// This file has the operator. The guarantees exempt a setting that is changed and changed back before a node has seen
// it, so the operator makes one change in an absence, and then waits for the nodes' next poll.

const (
	// settingsPoll is enough for each running node to read the bucket's settings.
	settingsPoll = 90 * time.Second
	// noticedPause ends the watch of a stalled node. The guarantees exempt a flood and its purge in a shorter pause.
	noticedPause = 15 * time.Second
	// These are the other maximum value sizes. A node counts about 4 KiB more for each message.
	smallValues, largeValues = 512, 8 << 10
	// junkSize is the size of a flood's values in a bucket without a maximum value size.
	junkSize = 700 << 10
)

func withSizeLimit(valueSize int32) fold.BucketConfig {
	return fold.BucketConfig{MaxBytes: sizeLimit, MaxValueSize: valueSize, DiscardOld: true}
}

func withAnyValueSize() fold.BucketConfig {
	return fold.BucketConfig{MaxBytes: 7 << 20, DiscardOld: true}
}

func (f *fleet) stream() jetstream.Stream {
	return testkit.Value(f.js.Stream(f.ctx, "KV_"+originBucket))
}

func (f *fleet) bucket() jetstream.KeyValue { return testkit.Value(f.js.KeyValue(f.ctx, originBucket)) }

// configure changes the bucket's settings.
func (f *fleet) configure(change func(*jetstream.StreamConfig)) {
	c := f.stream().CachedInfo().Config
	change(&c)
	testkit.Value(f.js.UpdateStream(f.ctx, c))

	f.config.MaxAge = c.MaxAge
	f.config.MaxBytes = c.MaxBytes
	f.config.MaxValueSize = max(c.MaxMsgSize, 0)
	f.note("the limits are now %v, %d bytes, %d messages and %d bytes a value",
		c.MaxAge, c.MaxBytes, c.MaxMsgs, c.MaxMsgSize)
}

// changeSetting raises or lowers one limit, or the maximum value size.
func (f *fleet) changeSetting() {
	f.configure(func(c *jetstream.StreamConfig) {
		hasValueSize := c.MaxMsgSize > 0
		switch choice := f.rand.IntN(4); {
		case choice == 0 && hasValueSize:
			c.MaxMsgSize = another(f, c.MaxMsgSize, smallValues, valueLimit, largeValues)
		case choice == 1 && c.MaxAge > 0:
			c.MaxAge = another(f, c.MaxAge, ageLimit, 2*ageLimit)
		case choice == 2:
			c.MaxMsgs = another(f, c.MaxMsgs, 60, 400)
		case hasValueSize:
			c.MaxBytes = another(f, c.MaxBytes, sizeLimit, 2*sizeLimit)
		default:
			c.MaxBytes = another(f, c.MaxBytes, 7<<20, 8<<20)
		}
	})
}

// another picks a value that differs from the present one.
func another[T comparable](f *fleet, present T, values ...T) T {
	return pick(f.rand, slices.DeleteFunc(values, func(v T) bool { return v == present }))
}

// floodWithJunk fills the bucket with the largest values, under keys of no table, until it has evicted all it had.
func (f *fleet) floodWithJunk() {
	value := make([]byte, cmp.Or(int(f.config.MaxValueSize), junkSize)-100)
	bucket := f.bucket()

	f.junk = nil
	for i := range int(f.config.MaxBytes)/len(value) + 2 {
		key := fmt.Sprint("junk.", i)
		f.junk = append(f.junk, key)
		testkit.Value(bucket.Put(f.ctx, key, value))
		f.tick()
	}
	f.note("put %d values of junk", len(f.junk))
}

func (f *fleet) purgeJunk() {
	f.note("the junk is purged")
	testkit.Must(f.t, f.stream().Purge(f.ctx, jetstream.WithPurgeSubject("$KV."+originBucket+".junk.>")))
}

func (f *fleet) deleteJunk() {
	f.note("the junk is deleted")
	bucket := f.bucket()
	for _, key := range f.junk {
		testkit.Must(f.t, bucket.Delete(f.ctx, key))
		f.tick()
	}
}

// deleteJunkAndLowerValueSize follows the advice of fold bucket check after a flood.
func (f *fleet) deleteJunkAndLowerValueSize() {
	f.deleteJunk()
	if f.config.MaxValueSize > 0 {
		f.configure(func(c *jetstream.StreamConfig) { c.MaxMsgSize = smallValues })
	}
}

// compact removes the delete markers that are half an hour old, as nats kv compact does.
func (f *fleet) compact() {
	f.note("the bucket is compacted")
	testkit.Must(f.t, f.bucket().PurgeDeletes(f.ctx))
}

// operate does one thing that loses no write of the last seconds.
func (f *fleet) operate() {
	pick(f.rand, []func(){f.changeSetting, f.changeSetting, f.changeSetting, f.purgeJunk, f.compact})()
}

// maintenance has the operator act while the nodes run.
func (f *fleet) maintenance() {
	if slices.ContainsFunc(f.members, func(m *member) bool { return m.away != present }) {
		f.allComeBack()
		f.judge()
	}

	f.operate()
	f.conditionalWrites()
	f.sleep(settingsPoll)
}

// incident has a flood evict a write that a node has missed. Before the node returns, the operator cleans up, which
// removes the traces.
func (f *fleet) incident(m *member, how absence, cleanUp func()) {
	f.leave(m, how)
	m.steady = false
	if how == frozen {
		f.sleep(2 * time.Second) // longer would end its watch, as its timers still run
	}

	f.change(tableKey(0))
	f.floodWithJunk()
	cleanUp()
	f.put(tableKey(1))
	f.comeBack(m)
}

func (f *fleet) anyIncident() {
	f.allComeBack()
	f.judge()

	cleanUp := pick(f.rand, []func(){f.purgeJunk, f.purgeJunk, f.deleteJunkAndLowerValueSize, func() {
		f.purgeJunk()
		f.changeSetting()
	}})
	m := pick(f.rand, f.members)
	if f.opening {
		cleanUp = f.purgeJunk
	}
	f.incident(m, pick(f.rand, []absence{stopped, cutOff, frozen}), cleanUp)

	f.judge()
	f.writeThrough(m, tableKey(0))
	f.sleep(settingsPoll)
}

// compaction removes the marker of a delete that a node has missed.
func (f *fleet) compaction() {
	f.allComeBack()
	f.judge()
	f.put(tableKey(0))
	f.put(tableKey(1))
	f.judgeSteady()

	m := pick(f.rand, f.members)
	f.leave(m, stopped)
	m.steady = false
	f.remove(tableKey(1))
	f.pause(31 * time.Minute)
	f.compact()

	f.comeBack(m)
	f.judge()
}

func TestCleaningUpAfterAFloodHidesNoLoss(t *testing.T) {
	purge := (*fleet).purgeJunk
	for name, c := range map[string]struct {
		config  fold.BucketConfig
		how     absence
		cleanUp func(*fleet)
	}{
		"purge during a restart": {withSizeLimit(valueLimit), stopped, purge},
		"purge during a cut":     {withSizeLimit(valueLimit), cutOff, purge},
		"purge during a freeze":  {withSizeLimit(valueLimit), frozen, purge},
		"lower value size":       {withSizeLimit(largeValues), stopped, (*fleet).deleteJunkAndLowerValueSize},
		"low payload limit":      {withAnyValueSize(), stopped, (*fleet).deleteJunk},
	} {
		t.Run(name, func(t *testing.T) {
			playSteps(t, scenario{config: c.config, operated: true}, func(f *fleet) {
				m := f.add("c", originBucket)
				f.put(tableKey(0))
				f.pause(10 * time.Second)

				f.incident(m, c.how, func() { c.cleanUp(f) })
				if !f.within(noticeTime, m.reports) {
					f.fail("%s reports nothing, but has %s", m.name, f.describeWrongRows(m))
				}
			})
		})
	}
}

// overwrite puts one key so often that a node which misses it can't rule out a flood and its purge.
func (f *fleet) overwrite() {
	for range sizeLimit / valueLimit {
		f.put(tableKey(1))
	}
}

// beginWithEvictedRow starts nodes that keep a row which the bucket has evicted.
func (f *fleet) beginWithEvictedRow(names ...string) {
	for _, name := range names {
		f.add(name, originBucket).steady = true
	}
	f.put(tableKey(0))
	f.floodWithJunk()
	f.purgeJunk()
	f.put(tableKey(1))
	f.judgeSteady()
	f.pause(10 * time.Second)
}

// restartDuring has a node miss what a function writes.
func (f *fleet) restartDuring(m *member, write func()) {
	f.leave(m, stopped)
	write()
	f.comeBack(m)
	f.judgeSteady()
}

func (f *fleet) wantReport(m *member, want bool, within time.Duration) {
	f.t.Helper()
	if !f.within(within, func() bool { return m.reports() == want }) {
		f.fail("after %v, %s reports a problem: %t, want %t", within, m.name, !want, want)
	}
}

func TestBusyKeyIsReportedButRefusesNoWrite(t *testing.T) {
	playSteps(t, scenario{config: withSizeLimit(valueLimit), operated: true}, func(f *fleet) {
		f.beginWithEvictedRow("a")
		m := f.members[0]
		f.overwrite()
		f.pause(10 * time.Second)
		f.wantReport(m, false, 0) // it has kept up

		f.restartDuring(m, f.overwrite)
		f.wantReport(m, true, time.Second)
		f.mutateKeptRow(m, tableKey(0))
		f.record(tableKey(0), f.lastMessage(tableKey(0)))

		f.restartDuring(m, func() {})
		f.pause(healTime)
		f.wantReport(m, true, 0)

		var hints string
		for _, p := range problem.Of(m.db.Status().Conditions(time.Now())) {
			hints += p.Hint
		}
		if !strings.Contains(hints, "maximum value size") || !strings.Contains(hints, "fold confirm") {
			f.fail("the hints are %q, want the maximum value size and fold confirm", hints)
		}
	})
}

// After a deploy beside a busy key, every node has a pending audit that is only a precaution. Such a peer is healthy.
func TestPeerWithARoutineAuditEndsTheReport(t *testing.T) {
	playSteps(t, scenario{config: withSizeLimit(valueLimit), operated: true}, func(f *fleet) {
		f.beginWithEvictedRow("a", "b")
		m := f.members[0]
		peer := f.members[1]

		f.restartDuring(peer, func() { f.burst(tableKey(1)) })
		if s := peer.db.Status(); s.Owed == "" || !s.RoutineAudit {
			f.fail("%s, want a routine audit", peer)
		}

		f.incident(m, stopped, f.purgeJunk)
		f.wantReport(m, true, time.Second)
		f.wantReport(m, false, time.Minute)
		if !f.isWell(m) {
			f.fail("%s has %s", m.name, f.describeWrongRows(m))
		}

		f.restartDuring(m, func() {})
		f.wantReport(m, false, 0)
	})
}

func TestNodesThatAllMayHaveMissedADeleteGoOnReportingIt(t *testing.T) {
	playSteps(t, scenario{config: withSizeLimit(valueLimit), operated: true}, func(f *fleet) {
		f.beginWithEvictedRow("a", "b")
		f.leave(f.members[1], stopped)
		f.members[1].steady = false
		f.incident(f.members[0], stopped, f.purgeJunk)
		f.comeBack(f.members[1])
		f.pause(healTime)

		f.add("c", originBucket) // from their artifact
		f.pause(healTime)
		for _, m := range f.members {
			f.wantReport(m, true, 0)
		}
	})
}

func TestLowerValueSizeCountsOnceANodeHasSeenIt(t *testing.T) {
	config := fold.BucketConfig{MaxBytes: 4 << 20, DiscardOld: true}
	playSteps(t, scenario{config: config, operated: true}, func(f *fleet) {
		f.beginWithEvictedRow("a")
		m := f.members[0]
		f.configure(func(c *jetstream.StreamConfig) { c.MaxMsgSize = valueLimit })
		f.pause(2 * settingsPoll)

		f.leave(m, cutOff)
		f.overwrite()
		f.comeBack(m)
		f.judgeSteady()
		f.restartDuring(m, f.overwrite)

		f.pause(time.Minute)
		f.wantReport(m, false, 0)
	})
}

func TestIdleNodeStoresARaisedValueSize(t *testing.T) {
	playSteps(t, scenario{config: withSizeLimit(smallValues), operated: true}, func(f *fleet) {
		f.beginWithEvictedRow("a")
		f.configure(func(c *jetstream.StreamConfig) { c.MaxMsgSize = largeValues })
		f.pause(settingsPoll)

		f.incident(f.members[0], stopped, f.deleteJunkAndLowerValueSize)
		f.wantDoubt(f.members[0], true)
	})
}

func TestSiteReportsAFloodThatWasPurgedDuringItsOutage(t *testing.T) {
	playSteps(t, scenario{config: withSizeLimit(valueLimit), mirrored: true, operated: true}, func(f *fleet) {
		f.addSite()
		f.put(tableKey(0))
		f.pause(10 * time.Second)

		f.cutSite()
		f.remove(tableKey(0))
		f.floodWithJunk()
		f.purgeJunk()
		f.put(tableKey(1))
		f.pause(noticedPause)
		f.restoreSite()

		f.awaitMirror()
		f.judgeLosses(f.members)
	})
}

func TestRolloutBesideABusyKeyLeavesNoReport(t *testing.T) {
	playSteps(t, scenario{config: withSizeLimit(valueLimit), operated: true}, func(f *fleet) {
		f.beginWithEvictedRow("a", "b", "c")
		for _, m := range f.members {
			f.restartDuring(m, f.overwrite)
			f.wantReport(m, false, 20*time.Second)
		}
	})
}

func TestNodeWithoutArtifactsReportsAGapWhileItHasAnOlderRow(t *testing.T) {
	playSteps(t, scenario{config: withSizeLimit(valueLimit), operated: true, noArtifacts: true}, func(f *fleet) {
		m := f.add("a", originBucket)
		f.put(tableKey(0))
		f.configure(func(c *jetstream.StreamConfig) { c.MaxMsgs = 2 })
		f.put(tableKey(1))
		f.put(tableKey(2)) // it evicts the first row
		f.configure(func(c *jetstream.StreamConfig) { c.MaxMsgs = -1 })
		f.pause(settingsPoll)
		f.restartDuring(m, func() {}) // to forget the limit
		f.restartDuring(m, func() {
			f.overwrite()
			f.put(tableKey(2))
		})
		f.pause(time.Minute)
		f.wantReport(m, true, 0)

		f.put(tableKey(0))
		f.wantReport(m, false, time.Minute)
		f.pause(time.Second)
		f.restartDuring(m, func() {})
		f.wantReport(m, false, 0)
	})
}
