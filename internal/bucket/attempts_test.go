package bucket_test

import (
	"testing"
	"time"

	"github.com/typedfold/fold/internal/bucket"
)

func TestFateOfRefusedAttempts(t *testing.T) {
	var (
		busy   = bucket.Refused{Expected: 8}
		stale  = bucket.Refused{Expected: 8, Named: 7}
		later  = bucket.Refused{Expected: 8, Named: 9}
		known  = bucket.Refused{Expected: 8, Named: 9, Deduplicates: true}
		exists = bucket.Refused{Creates: true, Named: 7}
	)
	type refusals = []bucket.Refused
	at := func(revision uint64) bucket.Evidence { return bucket.Evidence{Current: true, Revision: revision} }
	for _, test := range []struct {
		name     string
		refusals refusals
		evidence bucket.Evidence
		want     bucket.Fate
	}{
		{"nothing was sent", nil, bucket.Evidence{}, bucket.FateAbsent},
		{"a later revision", refusals{later}, bucket.Evidence{}, bucket.FateAbsent},
		{"an earlier revision", refusals{stale}, bucket.Evidence{}, bucket.FateUnknown},
		{"a later revision that may be its own", refusals{busy, later}, bucket.Evidence{}, bucket.FateUnknown},
		{"a later revision that is not its own", refusals{busy, known}, bucket.Evidence{}, bucket.FateAbsent},
		{"a key that may be absent by now", refusals{exists}, bucket.Evidence{}, bucket.FateUnknown},
		{"a key that is still there", refusals{exists}, at(7), bucket.FateAbsent},
		{"a key that was written since", refusals{exists}, at(9), bucket.FateUnknown},
		{"a key that is gone", refusals{stale}, at(0), bucket.FateAbsent},
		{"a read that may be stale", refusals{stale}, bucket.Evidence{Revision: 7}, bucket.FateUnknown},
		{"a condition that still holds", refusals{stale}, at(8), bucket.FateUnknown},
		{"a first attempt that can still create", refusals{exists, {Expected: 7}}, at(0), bucket.FateUnknown},
		{"a sole leader", refusals{busy}, bucket.Evidence{SoleLeader: true}, bucket.FateAbsent},
		{"a marker", refusals{busy}, bucket.Evidence{Cancelled: true}, bucket.FateAbsent},
		{"a rival", refusals{busy}, bucket.Evidence{Rival: true}, bucket.FateAbsent},
		{"a rival of the second condition", refusals{{Creates: true}, {Expected: 7, Deduplicates: true}},
			bucket.Evidence{Rival: true}, bucket.FateUnknown},
		{"an earlier attempt that expects more",
			refusals{exists, {Expected: 9}, {Expected: 7, Named: 9, Deduplicates: true}}, at(9), bucket.FateUnknown},
		{"its own message", refusals{later}, bucket.Evidence{Own: true, Rival: true}, bucket.FateStored},
	} {
		var a bucket.Attempts
		for _, r := range test.refusals {
			a = a.After(r)
		}
		if got := a.Fate(test.evidence); got != test.want {
			t.Errorf("%s: fate %d, want %d", test.name, got, test.want)
		}
	}
}

func TestMayResend(t *testing.T) {
	created := bucket.Attempts{}.After(bucket.Refused{Creates: true, Named: 7})
	for resend, want := range map[bucket.Resend]bool{
		{}:                            false,
		{Deduplicates: true}:          true,
		{OnOwnKey: true}:              true,
		{OnOwnKey: true, Expected: 7}: true,
		{OnOwnKey: true, Expected: 9}: false,
	} {
		if got := created.MayResend(resend); got != want {
			t.Errorf("MayResend(%+v) = %v, want %v", resend, got, want)
		}
	}
}

func TestUnanimityCoversWhatLiesBetweenTwoReports(t *testing.T) {
	span := func(from, to int64) bucket.Span {
		return bucket.Span{Began: time.Unix(from, 0), Ended: time.Unix(to, 0)}
	}
	first := bucket.Unanimity{}.After("a", span(1, 2))
	for _, test := range []struct {
		name string
		u    bucket.Unanimity
		want bool
	}{
		{"one report", first, false},
		{"the same leader", first.After("a", span(5, 6)), true},
		{"a report that overlaps the span", first.After("a", span(3, 6)), false},
		{"a late reply", first.After("a", span(5, 6)).After("a", span(2, 7)), true},
		{"another leader", first.After("b", span(5, 6)), false},
		{"a silent replica in between", first.After("", span(4, 5)).After("a", span(5, 6)), false},
	} {
		if got := test.u.Covers(span(3, 4)); got != test.want {
			t.Errorf("%s: Covers = %v, want %v", test.name, got, test.want)
		}
	}
}
