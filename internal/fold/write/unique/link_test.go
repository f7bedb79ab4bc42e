package unique_test

import (
	"testing"
	"time"

	"github.com/typedfold/fold/internal/fold/write/unique"
	"github.com/typedfold/fold/internal/kv/bucket"
)

// Other releases read this note, so it must never change. It was computed with Python's hashlib.
func TestFormatOfShares(t *testing.T) {
	if got, want := unique.ShareNote("users.ada"), "row FJGhX17p-TTbf-zrGjbOTA"; got != want {
		t.Errorf("got the note %q, want %q", got, want)
	}
}

// Other releases probe for this ID, so it must never change. It was computed with Python's hashlib.
func TestFormatOfReceipts(t *testing.T) {
	if got, want := unique.ReceiptOf("claim"), "5YrqCS0VY4renhcQDcr9Lg"; got != want {
		t.Errorf("got the ID %q, want %q", got, want)
	}
}

const (
	// A reservation is used again for reusable. A row may follow it for live.
	reusable = 1500 * time.Millisecond
	live     = 6 * time.Second
)

func TestJudge(t *testing.T) {
	names := map[unique.Verdict]string{
		unique.Append: "Append", unique.Reuse: "Reuse", unique.Wait: "Wait", unique.SettleRow: "SettleRow",
	}
	chain := epochs.Chain("users", "ada", 0)
	claim, otherClaim := chain.After(0), chain.After(1)
	share, otherShare := unique.ShareNote("a"), unique.ShareNote("b")
	for _, test := range []struct {
		name string
		last bucket.Link
		age  time.Duration
		own  string
		want unique.Verdict
	}{
		{"a row", bucket.Link{}, 0, "", unique.Append},
		{"a row before a reservation", bucket.Link{}, 0, claim, unique.Append},

		{"the same reservation", bucket.Link{Note: claim}, reusable - 1, claim, unique.Reuse},
		{"the same reservation, near its end", bucket.Link{Note: claim}, reusable, claim, unique.Append},
		{"another reservation", bucket.Link{Note: otherClaim}, 0, claim, unique.SettleRow},
		{"a reservation before a row", bucket.Link{Note: claim}, 0, "", unique.SettleRow},
		{"a reservation before a share", bucket.Link{Note: claim}, 0, share, unique.SettleRow},
		{"an old reservation", bucket.Link{Note: claim}, time.Minute, "", unique.SettleRow},

		{"the same share", bucket.Link{Note: share}, reusable - 1, share, unique.Reuse},
		{"the same share, near its end", bucket.Link{Note: share}, reusable, share, unique.Append},
		{"another row's share", bucket.Link{Note: otherShare}, live, share, unique.Wait},
		{"a share before a row", bucket.Link{Note: share}, live, "", unique.Wait},
		{"a share before a reservation", bucket.Link{Note: share}, live, claim, unique.Wait},
		{"a share that has ended", bucket.Link{Note: share}, live + 1, "", unique.Append},
		{"a share that is ahead of the clock", bucket.Link{Note: share}, -time.Second, "", unique.Wait},

		{"a message that is gone", bucket.Link{IsGone: true}, live, "", unique.Wait},
		{"a message that is gone, before a share", bucket.Link{IsGone: true}, 0, share, unique.Wait},
		{"an old message that is gone", bucket.Link{IsGone: true}, live + 1, "", unique.Append},
	} {
		test.last.Time = epochs.Start(1)
		if got := epochs.Judge(test.last, test.own, test.last.Time.Add(test.age)); got != test.want {
			t.Errorf("%s: got %s, want %s", test.name, names[got], names[test.want])
		}
	}
}

func TestMustShare(t *testing.T) {
	for _, test := range []struct {
		name string
		last bucket.Link
		age  time.Duration
		want bool
	}{
		{"the row's share", bucket.Link{Note: unique.ShareNote("a")}, live, true},
		{"the row's share has ended", bucket.Link{Note: unique.ShareNote("a")}, live + 1, false},
		{"another row's share", bucket.Link{Note: unique.ShareNote("b")}, 0, false},
		{"a reservation", bucket.Link{Note: epochs.Chain("users", "ada", 0).After(0)}, 0, false},
		{"a row", bucket.Link{}, 0, false},
		{"a message that is gone", bucket.Link{IsGone: true}, 0, false},
	} {
		test.last.Time = epochs.Start(1)
		if got := epochs.MustShare(test.last, "a", test.last.Time.Add(test.age)); got != test.want {
			t.Errorf("%s: got %v, want %v", test.name, got, test.want)
		}
	}
}
