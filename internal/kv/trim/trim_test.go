package trim

import (
	"testing"
	"time"
)

func TestFateOfAMarker(t *testing.T) {
	for _, c := range []struct {
		evicts  bool
		percent uint64
		age     time.Duration
		newer   int
		want    Fate
	}{
		{false, 75, 59 * time.Minute, 1e6, Stays},
		{false, 75, 100 * time.Hour, 9_999, Stays},
		{false, 0, time.Hour, 10_000, Goes},
		{false, 85, ShortLife, 1, GoesEarly},
		{false, 100, time.Second, 1, Stays},
		{false, 100, time.Hour, 0, Stays},
		{true, 85, 23 * time.Hour, 1e6, Stays},
		{true, 0, 25 * time.Hour, 1e6, Goes},
		{true, 95, time.Minute, 1, GoesEarly},
	} {
		b := Bucket{Evicts: c.evicts, Size: Size{Bytes: c.percent}, Limit: Size{Bytes: 100}}
		if got := FateOf(b, Marker{Revision: 1, Age: c.age, Newer: c.newer}, Excess(b, 0)); got != c.want {
			t.Errorf("%+v: got %v", c, got)
		}
	}
}

func TestFullBucketIsEvidence(t *testing.T) {
	for free, want := range map[uint64]bool{500: true, 50_000: false} {
		b := Bucket{Size: Size{Bytes: 1<<20 - free}, Limit: Size{Bytes: 1 << 20}}
		if got := (Gap{First: 1, Age: time.Minute}).Doubted(b); got != want {
			t.Errorf("%d bytes free: doubted is %v", free, got)
		}
	}
}

func TestTooSmallEndsAfterAnHour(t *testing.T) {
	limit := Size{Bytes: 1 << 20}
	for age, want := range map[time.Duration]bool{59 * time.Minute: true, time.Hour: false} {
		b := Bucket{Limit: limit, Early: ParseRecord(Record{7, limit}.Bytes(), 9), EarlyAge: age}
		if got := b.TooSmall("edge") != nil; got != want {
			t.Errorf("after %v: too small is %v", age, got)
		}
	}
}

func TestLargeBucketKeepsMarkersWhileItHasRoom(t *testing.T) {
	for freeMiB, wantMiB := range map[uint64]float64{200: 0, 64: 0, 60: 36} {
		b := Bucket{Size: Size{Bytes: 1<<30 - freeMiB<<20}, Limit: Size{Bytes: 1 << 30}}
		if got := Excess(b, 0) * 1024; got != wantMiB {
			t.Errorf("%d MiB free: the excess is %v MiB, want %v", freeMiB, got, wantMiB)
		}
	}
}
