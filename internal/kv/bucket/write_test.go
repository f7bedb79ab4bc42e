package bucket_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/typedfold/fold/internal/kv/bucket"
)

// later lets a minute pass before the next result.
type later struct{}

// play passes results to a write, and describes its actions.
func play(w bucket.Write, results ...any) string {
	var now time.Duration
	actions := []string{describe(w.Step(nil, now))}
	for _, r := range results {
		if result, ok := r.(bucket.Result); ok {
			actions = append(actions, describe(w.Step(result, now)))
		} else {
			now += time.Minute
		}
	}
	return strings.Join(actions, ", ")
}

func describe(a bucket.Action) string {
	text := map[bucket.Verb]string{
		bucket.Send: "send", bucket.Wait: "wait", bucket.ReadKey: "key", bucket.ReadRevision: "read",
		bucket.ReadInfo: "info", bucket.StoreMarker: "marker", bucket.Done: []string{"unknown", "stored",
			"absent"}[a.Outcome],
	}[a.Verb]
	if a.Revision != 0 {
		text += fmt.Sprint(" ", a.Revision)
	}
	if a.NewID || a.WithID {
		text += " with ID"
	}
	return text
}

func TestStepsOfAWrite(t *testing.T) {
	type (
		results = []any
		read    = bucket.KeyRead
	)
	var (
		update    = bucket.Write{OwnKey: true, Window: 20 * time.Second}
		oldUpdate = bucket.Write{OwnKey: true}
		put       = bucket.Write{Window: 20 * time.Second}
		oldPut    = bucket.Write{}
		match     = bucket.Write{Begins: 9, Window: 20 * time.Second}

		guarded = bucket.Write{OwnKey: true, Window: 20 * time.Second, Guarded: 20 * time.Second, After: 8}
		short   = bucket.Write{OwnKey: true, Guarded: 20 * time.Second, After: 8} // to one replica
		batch   = bucket.Write{Window: 20 * time.Second, Guarded: 20 * time.Second}

		claimedPut    = bucket.Write{Window: 20 * time.Second, HasClaims: true}
		claimedMatch  = bucket.Write{Begins: 9, Window: 20 * time.Second, HasClaims: true}
		claimedUpdate = bucket.Write{OwnKey: true, Window: 20 * time.Second, Guarded: 20 * time.Second, HasClaims: true}

		claimed          = bucket.Refused{Open: true, Duplicate: true, ClaimedAt: 5}
		markerIsClaimed  = bucket.Marked{Revision: 5, Duplicate: true}
		own, rival, gone = bucket.RevisionRead{Own: true}, bucket.RevisionRead{Other: true}, bucket.RevisionRead{}

		lost      = bucket.Lost{Expected: 8}
		duplicate = bucket.Refused{Open: true, Duplicate: true}
		busy      = bucket.Refused{Cause: bucket.Busy, Open: true, Expected: 8}
		stale     = bucket.Refused{Cause: bucket.Mismatch, Open: true, Expected: 8, Named: 7}
		moved     = bucket.Refused{Cause: bucket.Mismatch, Open: true, Expected: 8, Named: 9}
		exists    = bucket.Refused{Cause: bucket.Mismatch, Open: true, Creates: true, Named: 7}
		notLeader = bucket.Refused{Cause: bucket.Passing, Open: true}
		full      = bucket.Refused{Open: true}
		mismatch  = bucket.Refused{Cause: bucket.Mismatch, Open: true}

		waited       = bucket.Waited{}
		sole, silent = bucket.InfoRead{SoleLeader: true}, bucket.InfoRead{}
		tenured      = bucket.InfoRead{HasTenure: true}
		marked       = bucket.Marked{Revision: 20}
	)
	for _, test := range []struct {
		name    string
		write   bucket.Write
		results results
		want    string
	}{
		{"an acknowledgement", put, results{bucket.Stored{Revision: 9}}, "stored 9"},
		{"a lost reply", put, results{lost}, "unknown"},
		{"a lost reply from an old server", oldUpdate, results{lost}, "unknown"},
		{"a lost reply to an update", guarded, results{lost, waited, busy, waited, bucket.Stored{Revision: 9}},
			"wait, send, wait, send, stored 9"},
		{"a lost reply and a later revision", guarded, results{lost, waited, moved, read{Revision: 10}},
			"wait, send, key, unknown"},
		{"a lost reply and a rival", guarded, results{lost, waited, moved, read{Revision: 9, Follows: true}},
			"wait, send, key, absent"},
		{"a lost reply and a long election", guarded, results{lost, later{}, waited, read{Revision: 9, Own: true}},
			"wait, key, stored 9"},
		{"a lost create and an old delete", guarded,
			results{bucket.Lost{}, waited, exists, read{Holds: true, Adopted: 8}, waited},
			"wait, send, key, wait, send"},
		{"a lost create and a new delete", guarded,
			results{bucket.Lost{}, waited, exists, read{Holds: true, Adopted: 9}}, "wait, send, key, unknown"},
		{"one replica lacks the first copy", short, results{lost, waited, bucket.Stored{Revision: 9}},
			"wait, send, stored 9"},
		{"one replica has the first copy", short, results{lost, waited, moved, read{Revision: 9, Own: true}},
			"wait, send, key, stored 9"},
		{"one replica has a rival's message", short, results{lost, waited, moved, read{Revision: 9, Follows: true}},
			"wait, send, key, absent"},
		{"one replica has overwritten what followed", short,
			results{lost, waited, moved, read{Revision: 10, Current: true}}, "wait, send, key, unknown"},
		{"a key that has not moved may still get a late copy", short,
			results{lost, bucket.Waited{GivesUp: true}, read{Holds: true, Revision: 8, Current: true}},
			"wait, key, unknown"},
		{"a lost batch that is stored", batch,
			results{lost, waited, duplicate, bucket.Marked{Revision: 9, Duplicate: true}},
			"wait, send, marker with ID, stored 9"},
		{"a lost batch whose ID is forgotten", batch, results{lost, waited, duplicate, marked},
			"wait, send, marker with ID, unknown"},
		{"an attempt that was not sent", put, results{bucket.Refused{}}, "absent"},
		{"a later revision", oldUpdate, results{moved, read{Revision: 9}}, "key, absent"},
		{"a later revision that is not its own", update, results{busy, waited, moved, read{Revision: 9}},
			"wait, send, key, absent"},
		{"a later revision that may be its own", oldUpdate, results{busy, waited, moved, read{Revision: 10}, silent},
			"wait, send, key, info, unknown"},
		{"a later revision after the window", update, results{busy, waited, later{}, moved, read{Revision: 10}, silent},
			"wait, send, key, info, unknown"},
		{"its own message", update, results{stale, read{Revision: 9, Own: true}}, "key, stored 9"},
		{"a rival", oldUpdate, results{busy, waited, moved, read{Revision: 9, Follows: true}},
			"wait, send, key, absent"},
		{"a hot key", update, results{busy, waited, busy, read{Revision: 12}, sole}, "wait, send, key, info, absent"},
		{"a condition that still holds", update, results{stale, read{Holds: true, Expect: 8, Revision: 8}, waited},
			"key, wait, send"},
		{"the end of its attempts", update, results{busy, bucket.Waited{GivesUp: true}, sole}, "wait, info, absent"},

		{"a create with a replica down", update, results{exists, read{Revision: 9, Current: true}, silent, marked},
			"key, info, marker with ID, absent"},
		{"a create on an old server", oldUpdate,
			results{exists, read{Revision: 9, Current: true}, tenured, marked, sole},
			"key, info, marker, info 20, absent"},
		{"a create just after an election", oldUpdate, results{exists, read{Revision: 9, Current: true}, silent},
			"key, info, unknown"},
		{"a key that is still there", oldUpdate, results{exists, read{Revision: 7, Current: true}}, "key, absent"},
		{"a key that is still there, without markers", update,
			results{exists, read{Revision: 7, Current: true}, silent,
				bucket.Marked{}}, "key, info, marker with ID, absent"},
		{"a key that is gone", oldUpdate, results{stale, read{Current: true}}, "key, absent"},
		{"a read that may be stale", oldUpdate,
			results{stale, read{Revision: 7, Current: true, Unproven: true}, silent},
			"key, info, unknown"},
		{"a stale rival of a create", oldUpdate, results{exists, read{Revision: 9, Follows: true}, silent},
			"key, info, unknown"},
		{"a create after the named delete", oldUpdate,
			results{exists, read{Holds: true, Expect: 7, Revision: 7}, waited},
			"key, wait, send"},
		{"a create after a later delete", oldUpdate,
			results{exists, read{Holds: true, Expect: 9, Revision: 9}, waited, sole}, "key, wait, info, send with ID"},
		{"a rival of the second condition", update, results{
			exists, read{Holds: true, Expect: 8, Revision: 8}, waited, stale, read{Revision: 9, Follows: true},
		}, "key, wait, send, key, info"},

		{"a second condition is not sent again after the window", update, results{
			exists, read{Holds: true, Expect: 8, Revision: 8}, waited, busy, later{}, waited,
		}, "key, wait, send, wait, info"},

		{"a put is sent again", put, results{notLeader, waited}, "wait, send"},
		{"but not after the window", put, results{notLeader, later{}, waited, silent}, "wait, info, unknown"},
		{"nor without an ID", oldPut, results{notLeader, waited, silent}, "wait, info, unknown"},
		{"late in the window it needs a marker, and then a new ID", bucket.Write{Window: 90 * time.Second},
			results{notLeader, later{}, waited, silent, bucket.Marked{Again: true}, marked},
			"wait, info, marker with ID, marker with ID, send with ID"},
		{"a marker finds the attempt", put, results{full, silent, bucket.Marked{Revision: 9, Duplicate: true}},
			"info, marker with ID, stored 9"},
		{"a marker finds an earlier marker", put, results{
			full, silent, bucket.Marked{Again: true}, bucket.Marked{Revision: 9, Duplicate: true},
			bucket.RevisionRead{Other: true},
		}, "info, marker with ID, marker with ID, read 9, absent"},
		{"a marker after the window", put, results{full, silent, later{}, marked}, "info, marker with ID, unknown"},
		{"a duplicate", put, results{bucket.Refused{Open: true, Duplicate: true}}, "marker with ID"},
		{"a failed check", put, results{full, bucket.Unanswered{}}, "info, unknown"},
		{"a match needs no marker", match, results{mismatch, read{}, silent, bucket.RevisionRead{Other: true}},
			"key, info, read 9, absent"},
		{"a match finds its own batch", match, results{mismatch, read{}, silent, bucket.RevisionRead{Own: true}},
			"key, info, read 9, stored 9"},

		{"a taken claim and one leader", claimedPut, results{claimed, sole}, "info, absent"},
		{"a rival has the claim", claimedPut, results{claimed, silent, rival}, "info, read 5, absent"},
		{"an earlier attempt has the claim", claimedPut, results{notLeader, waited, claimed, silent, own},
			"wait, send, info, read 5, stored 5"},
		{"a marker finds a rival's claim", claimedPut, results{full, silent, markerIsClaimed, rival},
			"info, marker with ID, read 5, absent"},
		{"a marker finds its own claim", claimedPut, results{full, silent, markerIsClaimed, own},
			"info, marker with ID, read 5, stored 5"},
		{"a marker takes the claim", claimedPut, results{duplicate, silent, marked}, "info, marker with ID, absent"},
		{"a claim after the window", claimedPut,
			results{notLeader, waited, later{}, claimed, silent, markerIsClaimed},
			"wait, send, info, marker with ID, unknown"},
		{"the claim's message is gone", claimedPut, results{claimed, silent, gone, markerIsClaimed, gone},
			"info, read 5, marker with ID, read 5, unknown"},
		{"it is gone, and the leader has a tenure", claimedPut, results{claimed, tenured, gone, marked, sole},
			"info, read 5, marker, info 20, absent"},
		{"a marker finds that it is gone", claimedPut, results{duplicate, tenured, markerIsClaimed, gone, marked, sole},
			"info, marker with ID, read 5, marker, info 20, absent"},
		{"a marker without the claim cancels nothing", claimedPut, results{claimed, tenured, gone, marked, silent},
			"info, read 5, marker, info 20, unknown"},
		{"it is gone, and a match has lost its place", claimedMatch, results{claimed, silent, gone, rival},
			"info, read 5, read 9, absent"},
		{"a lost attempt has the claim", claimedUpdate, results{lost, waited, claimed, own},
			"wait, send, read 5, stored 5"},
		{"a lost attempt may have had another claim", claimedUpdate,
			results{lost, waited, claimed, rival, read{Holds: true, Revision: 8}, markerIsClaimed, rival},
			"wait, send, read 5, key, marker with ID, read 5, unknown"},
	} {
		if got, want := play(test.write, test.results...), "send, "+test.want; got != want {
			t.Errorf("%s:\n got %s\nwant %s", test.name, got, want)
		}
	}
}

func TestOnWhichStreamALostAttemptIsRepeated(t *testing.T) {
	for _, test := range []struct {
		name                  string
		window                time.Duration
		expected, first, last uint64
		want                  bool
	}{
		{"an update", 0, 8, 1, 8, true},
		{"an update after a rewind", 0, 5, 1, 7, false},
		{"an update after an eviction", 0, 8, 10, 20, true},
		{"a create", 0, 0, 9, 20, true},
		{"a create after an eviction", 0, 0, 10, 20, false},
		{"a create whose ID the server keeps", time.Minute, 0, 10, 20, true},
	} {
		w := bucket.Write{OwnKey: true, Window: test.window, Guarded: time.Minute, After: 8}
		w.Step(bucket.Lost{Expected: test.expected}, 0)
		if got := w.MayRepeatOn(test.first, test.last); got != test.want {
			t.Errorf("%s: MayRepeatOn(%d, %d) = %v, want %v", test.name, test.first, test.last, got, test.want)
		}
	}
}
