package bucket_test

import (
	"testing"
	"time"

	"github.com/typedfold/fold/internal/kv/bucket"
)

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

func TestTenureCoversWhatPrecedesACommit(t *testing.T) {
	at := func(seconds int64) time.Time { return time.Unix(seconds, 0) }
	var (
		stopped = bucket.Report{Leader: "a", Last: 9, AllFollowOrStopped: true}
		silent  = bucket.Report{Leader: "a", Last: 9}
		old     = bucket.Report{Leader: "a", Last: 9, TrustsClock: true}
	)
	for _, test := range []struct {
		name          string
		first, second bucket.Report
		firstAt       int64
		want          bool
	}{
		{"a replica has shut down", stopped, stopped, 99, true},
		{"a replica has fallen silent since", stopped, silent, 99, true},
		{"it has shut down only after the span", silent, stopped, 99, false},
		{"another leader", stopped, bucket.Report{Leader: "b", Last: 9, AllFollowOrStopped: true}, 99, false},
		{"a leader without the marker", stopped, bucket.Report{Leader: "a", Last: 8}, 99, false},
		{"a long tenure without trust in clocks", silent, silent, 1, false},
		{"a long tenure", old, old, 79, true},
		{"a short tenure", old, old, 80, false},
		{"a long silence", bucket.Report{Leader: "a", TrustsClock: true, LongSilent: true}, old, 99, true},
		{"a long silence without trust in clocks", bucket.Report{Leader: "a", LongSilent: true}, silent, 99, false},
	} {
		tenure := bucket.Tenure{}.After(test.first, at(test.firstAt)).After(test.second, at(103))
		tenure = tenure.AfterCommit(9, at(102))
		if got := tenure.Covers(bucket.Span{Began: at(100), Ended: at(101)}); got != test.want {
			t.Errorf("%s: Covers = %v, want %v", test.name, got, test.want)
		}
		if tenure.Covers(bucket.Span{Began: at(100), Ended: at(103)}) {
			t.Errorf("%s: a span that ends after the marker is covered", test.name)
		}
	}
}
