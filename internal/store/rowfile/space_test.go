package rowfile

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/typedfold/fold/runtime/store"
)

// resize sets the size of the disk, and lets some time pass.
func (s *mapStore) resize(disk uint64, wait time.Duration) {
	s.mu.Lock()
	s.disk = disk
	s.mu.Unlock()
	time.Sleep(wait)
	synctest.Wait()
}

func TestAWornFileIsReplacedWithoutRoomForTwo(t *testing.T) {
	inBubble(t, func(t *testing.T, s *mapStore) {
		s.fill(200, strings.Repeat("x", 10_000))
		built := s.used()
		s.resize(built*5/2, 0)
		for round := range 500 {
			s.fill(1, fmt.Sprintf("%010000d", round))
			if s.used() > built*3/2+1<<20 || s.used() < built {
				t.Fatalf("round %d: a file of %d bytes now has %d", round, built, s.used())
			}
		}
		s.mustRecover()
	})
}

func TestAnIdleFileLeavesAndReturnsWithTheRoom(t *testing.T) {
	inBubble(t, func(t *testing.T, s *mapStore) {
		const reserve = 1 << 20
		s.close()
		s.cfg.Reserve = reserve
		s.open()
		s.fill(100, strings.Repeat("x", 1000))
		s.resize(reserve*3/2, 2*roomEvery)
		if s.used() > 0 {
			t.Error("the file stays close to the reserve")
		}
		s.resize(2*reserve+50_000, time.Hour)
		if s.used() > 0 || s.scans > 20 {
			t.Errorf("with room for half a file: %d bytes after %d builds", s.used(), s.scans)
		}
		s.resize(3*reserve, 3*roomEvery)
		if s.unanswered() > 0 {
			t.Error("the file has not returned")
		}
	})
}

func TestGiveWayEndsABuild(t *testing.T) {
	inBubble(t, func(t *testing.T, s *mapStore) {
		s.scanning = func() { time.Sleep(time.Second) }
		for i := range 50 {
			s.commit(put(i, strings.Repeat("x", 1000)))
		}
		time.Sleep(10 * time.Second)
		if before := s.used(); before == 0 || !s.GiveWay() || s.used() > 0 {
			t.Errorf("%d of %d bytes are left", s.used(), before)
		}
		s.mustRecover()
	})
}

func TestRowsOverTheLimitAreNotWritten(t *testing.T) {
	inBubble(t, func(t *testing.T, s *mapStore) {
		s.limit, s.stored = 100_000, 10_000
		s.scanning = func() {
			if s.used() > 0 {
				t.Error("a build has begun")
			}
		}
		s.fill(100, strings.Repeat("x", 1000))
		s.resize(0, time.Hour)
		s.mu.Lock()
		if s.scans != 1 {
			t.Errorf("%d scans in an hour", s.scans)
		}
		s.scanning = nil
		s.mu.Unlock()
		for i := range 50 {
			s.commit(store.Op{Key: put(i, "").Key, Delete: true})
		}
		time.Sleep(tooLargePause)
		s.mustRecover()
		for range 100 {
			s.fill(1, strings.Repeat("y", 1000))
			if s.used() > uint64(s.limit) {
				t.Fatalf("the file has grown to %d bytes", s.used())
			}
		}
	})
}
