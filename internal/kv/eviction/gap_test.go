package eviction

import (
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/typedfold/fold/runtime/kv"
)

// sizedLog is a log that discards its oldest messages, as nats-server does.
type sizedLog struct {
	floor    kv.Floor
	history  int
	messages []sizedMessage
	last     uint64
	evicted  uint64 // the highest revision that a limit has removed
}

type sizedMessage struct{ key, revision, size uint64 }

const largestMessage = 10

// write stores a message. A purge replaces the key's whole history.
func (l *sizedLog) write(key, size uint64, purge bool) {
	l.last++
	l.messages = append(l.messages, sizedMessage{key, l.last, size})

	room := l.history
	if purge {
		room = 1
	}
	for i, v := range slices.Backward(l.messages) {
		if v.key != key {
			continue
		}
		if room--; room < 0 {
			l.messages = slices.Delete(l.messages, i, i+1)
		}
	}

	for l.info().Bytes > l.floor.Bytes || uint64(len(l.messages)) > l.floor.Messages {
		l.evicted = l.messages[0].revision
		l.messages = l.messages[1:]
	}
}

func (l *sizedLog) info() kv.LogInfo {
	log := kv.LogInfo{
		First: l.messages[0].revision, Last: l.last, Messages: uint64(len(l.messages)), Largest: largestMessage,
		Retention: withFloor(l.floor), ServerTime: time.Unix(60, 0),
	}
	log.Retention.History = l.history > 1
	for _, m := range l.messages {
		log.Bytes += m.size
	}
	return log
}

// gapCounts counts the gaps that a test has judged.
type gapCounts struct{ excused, lost int }

// judge fails the test if a cursor resumes although the log has evicted a later revision.
func (n *gapCounts) judge(t *testing.T, seed uint64, l *sizedLog, log kv.LogInfo) {
	t.Helper()
	for cursor := range log.First - 1 {
		req := kv.OpenRequest{After: kv.CursorAt(cursor), Known: kv.LogIdentity{Floor: l.floor}}
		resumes := CanResume(req, log)
		switch {
		case l.evicted > cursor && resumes:
			t.Fatalf("seed %d: resumes after %d, although %d was evicted: %+v", seed, cursor, l.evicted, log)
		case l.evicted > cursor:
			n.lost++
		case resumes:
			n.excused++
		}
	}
}

func (n *gapCounts) wantBothKinds(t *testing.T) {
	t.Helper()
	if n.excused == 0 || n.lost == 0 {
		t.Errorf("%d gaps were excused and %d were losses, want some of each", n.excused, n.lost)
	}
}

func TestNoEvictionBySizePassesForAnOverwrite(t *testing.T) {
	var gaps gapCounts
	for seed := range uint64(400) {
		random := rand.New(rand.NewPCG(seed, 0))
		l := sizedLog{floor: kv.Floor{Life: Unlimited, Bytes: 60, Messages: Unlimited}, history: 1 + random.IntN(3)}
		if seed%2 == 0 {
			l.floor = kv.Floor{Life: Unlimited, Bytes: Unlimited, Messages: 6}
		}

		keys := 1 + random.Uint64N(9)
		for range 60 {
			l.write(random.Uint64N(keys), 1+random.Uint64N(2)*(largestMessage-1), random.IntN(5) == 0)
			gaps.judge(t, seed, &l, l.info())
		}
	}
	gaps.wantBothKinds(t)
}

func TestNoCompactionHidesAnEvictionBySize(t *testing.T) {
	var gaps gapCounts
	for seed := range uint64(200) {
		random := rand.New(rand.NewPCG(seed, 0))
		l := sizedLog{floor: kv.Floor{Life: Unlimited, Bytes: 60, Messages: Unlimited}, history: 1}

		keys := 1 + random.Uint64N(12)
		for range 60 {
			l.write(random.Uint64N(keys), 1+random.Uint64N(2)*(largestMessage-1), false)
			if random.IntN(10) == 0 {
				l.messages = l.messages[random.IntN(len(l.messages)):]
			}
			log := l.info()
			log.ServerTime = log.ServerTime.Add(time.Hour)
			gaps.judge(t, seed, &l, log)
		}
	}
	gaps.wantBothKinds(t)
}

func TestCanResumeUnderBothLimits(t *testing.T) {
	written := time.Unix(1000, 0)
	anHourOn := written.Add(time.Hour)
	floor := kv.Floor{Life: time.Hour, Bytes: 1000, Messages: Unlimited}

	for name, c := range map[string]struct {
		change       func(*kv.OpenRequest, *kv.LogInfo)
		want         bool
		wantArtifact bool
	}{
		"one hot key":     {func(*kv.OpenRequest, *kv.LogInfo) {}, true, true},
		"too old":         {func(_ *kv.OpenRequest, l *kv.LogInfo) { l.ServerTime = anHourOn }, false, false},
		"large values":    {func(_ *kv.OpenRequest, l *kv.LogInfo) { l.Largest = 496 }, false, false},
		"an unknown size": {func(_ *kv.OpenRequest, l *kv.LogInfo) { l.Largest = 0 }, false, false},
		"purged":          {func(_ *kv.OpenRequest, l *kv.LogInfo) { l.Messages, l.Bytes = 0, 0 }, false, false},
		"a raised limit":  {func(r *kv.OpenRequest, _ *kv.LogInfo) { r.Known.Floor.Bytes = 200 }, false, false},
		"no stored floor": {func(r *kv.OpenRequest, _ *kv.LogInfo) { r.Known.Floor = kv.Floor{} }, false, true},
	} {
		req := kv.OpenRequest{After: kv.CursorAt(7), Known: kv.LogIdentity{Floor: floor}}
		req.After.WrittenAt = uint64(written.UnixMilli())
		log := kv.LogInfo{
			First: 90, Last: 90, Messages: 1, Bytes: 10, Largest: 100, ServerTime: written.Add(time.Minute),
			Retention: withFloor(floor),
		}
		c.change(&req, &log)

		if got := CanResume(req, log); got != c.want {
			t.Errorf("%s: CanResume returns %t, want %t", name, got, c.want)
		}
		if got := ArtifactResumes(req.After, req.Known, log); got != c.wantArtifact {
			t.Errorf("%s: ArtifactResumes returns %t, want %t", name, got, c.wantArtifact)
		}
	}
}

func TestWatchThatKeptUpIsNotJudgedByTTLs(t *testing.T) {
	var k Risk
	k.Reset(byAgeAndTTL)
	written := time.Unix(1000, 0)

	for _, c := range []struct {
		idle         time.Duration
		keptUp, want bool
	}{
		{400 * time.Millisecond, false, true},
		{5 * time.Second, false, false},
		{5 * time.Second, true, true},
		{time.Minute, true, false},
	} {
		log := kv.LogInfo{First: 9, Last: 9, Messages: 1, ServerTime: written.Add(c.idle), Retention: byAgeAndTTL}
		if got := k.Judge(k.Gap(7, written.UnixNano()), c.keptUp, log) == NotEvicted; got != c.want {
			t.Errorf("after %v, with keptUp %t: got %t, want %t", c.idle, c.keptUp, got, c.want)
		}
	}
}

// An operator purges keys and changes the maximum value size. Only the verdict NotEvicted promises anything then.
func TestNoOperatorHidesAnEvictionBySize(t *testing.T) {
	verdicts := map[Verdict]int{}
	for seed := range uint64(300) {
		random := rand.New(rand.NewPCG(seed, 0))
		l := sizedLog{floor: kv.Floor{Life: Unlimited, Bytes: 60, Messages: Unlimited}, history: 1}
		if seed%4 == 0 {
			l.floor = kv.Floor{Life: Unlimited, Bytes: Unlimited, Messages: 6}
		}

		var sizes Sizes
		size := uint64(largestMessage)
		for range 60 {
			if random.IntN(10) == 0 {
				size = 1 + random.Uint64N(largestMessage)
			}
			sizes.Note(size, l.last)
			l.write(random.Uint64N(12), size, false)
			if random.IntN(5) == 0 {
				l.messages = l.messages[random.IntN(len(l.messages)):]
			}

			log := l.info()
			log.Largest = size
			for cursor := range log.First - 1 {
				gap := Gap{After: cursor, WrittenAt: 1, Floor: sizes.After(cursor, l.floor)}
				verdict := gap.Judge(log)
				if verdict == NotEvicted && l.evicted > cursor {
					t.Fatalf("seed %d: no eviction after %d, but %d was evicted: %+v", seed, cursor, l.evicted, log)
				}
				verdicts[verdict]++
			}
		}
	}
	if len(verdicts) != 3 {
		t.Errorf("the verdicts were %v, want some of each", verdicts)
	}
}

func TestTheThreeVerdictsOnSize(t *testing.T) {
	written := time.Unix(1000, 0)
	floor := kv.Floor{Life: Unlimited, Bytes: 1010, Messages: Unlimited, Largest: 100}

	for name, c := range map[string]struct {
		missing, keys uint64
		away          time.Duration
		storedLargest uint64
		want          Verdict
	}{
		"room for each missing revision": {9, 1, time.Hour, 100, NotEvicted},
		"room only for each key":         {10, 1, time.Minute, 100, UnlessPurged},
		"the same after a long absence":  {10, 1, 16 * time.Minute, 100, MayBeEvicted},
		"no room for each key":           {10, 10, time.Minute, 100, MayBeEvicted},
		"the value size was lowered":     {9, 1, time.Minute, 600, MayBeEvicted},
		"a store without a size":         {9, 1, time.Minute, 0, NotEvicted},
	} {
		req := kv.OpenRequest{After: kv.CursorAt(7), Known: kv.LogIdentity{Floor: floor}}
		req.After.WrittenAt = uint64(written.UnixMilli())
		req.Known.Floor.Largest = c.storedLargest
		log := kv.LogInfo{
			First: 8 + c.missing, Last: 7 + c.missing + c.keys, Messages: c.keys, Bytes: 10, Largest: 100,
			ServerTime: written.Add(c.away), Retention: withFloor(floor),
		}

		if got := JudgeResume(req, log); got != c.want {
			t.Errorf("%s: got verdict %d, want %d", name, got, c.want)
		}
	}
}

func TestALowPayloadLimitGivesAtMostTheMiddleVerdict(t *testing.T) {
	floor := kv.Floor{Life: Unlimited, Bytes: 1000, Messages: Unlimited, Largest: 100}

	for name, c := range map[string]struct {
		bytes, storedLargest uint64
		want                 Verdict
	}{
		"small messages":                  {50, 100, UnlessPurged},
		"messages above the node's limit": {300, 100, MayBeEvicted},
		"the limit was lowered":           {50, 200, MayBeEvicted},
	} {
		gap := Gap{After: 7, Floor: floor}
		gap.Floor.Largest = c.storedLargest
		log := kv.LogInfo{
			First: 18, Last: 27, Messages: 10, Bytes: c.bytes, Largest: 100, LargestOwn: 20,
			Retention: withFloor(floor),
		}

		if got := gap.Judge(log); got != c.want {
			t.Errorf("%s: got verdict %d, want %d", name, got, c.want)
		}
	}
}

func TestEarlierSizeHoldsUntilTheCursorHasPassedIt(t *testing.T) {
	var sizes Sizes
	sizes.Note(100, 5)
	sizes.Note(10, 8)
	sizes.Note(10, 20)

	for revision, want := range map[uint64]uint64{7: 100, 8: 10} {
		if got := sizes.After(revision, kv.Floor{Bytes: 1000}).Largest; got != want {
			t.Errorf("after revision %d: got a size of %d, want %d", revision, got, want)
		}
	}
}
