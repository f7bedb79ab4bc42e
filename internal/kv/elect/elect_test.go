package elect

import (
	"context"
	"errors"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/typedfold/fold/internal/sys/pace"
)

// fakeTarget is an election with one candidate.
type fakeTarget struct {
	seen     Seen
	claimErr error
	readTime time.Duration
}

func (f *fakeTarget) Read(context.Context) (Seen, error) {
	<-time.After(f.readTime)
	return f.seen, nil
}

func (f *fakeTarget) Retries(error) bool { return true }

func (f *fakeTarget) Claim(_ context.Context, token string, after uint64) error {
	if f.claimErr == nil {
		f.seen = Seen{Token: token, Fence: after + 1}
	}
	return f.claimErr
}

func (f *fakeTarget) Beat(ctx context.Context, _ string, resign bool) error {
	if pace.Urgency(ctx) == 0 {
		return errors.New("only the second connection works")
	}
	f.seen.Resigned = resign
	return nil
}

func TestResignationMayUseTheSecondConnection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		target := new(fakeTarget)
		term, err := Campaign(t.Context(), target, time.Second)
		if err != nil {
			t.Fatal(err)
		}
		term.Resign()
		if !target.seen.Resigned {
			t.Error("the resignation was not stored")
		}
	})
}

func TestFailedClaimsAreForgotten(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		full := errors.New("the bucket is full")
		c := &candidate{target: &fakeTarget{claimErr: full}, ttl: time.Second, sent: map[string]time.Time{}}
		for range 1000 {
			if _, err := c.step(t.Context()); !errors.Is(err, full) {
				t.Fatalf("got %v, want %v", err, full)
			}
			c.pause(t.Context())
		}
		if len(c.sent) > 50 {
			t.Errorf("the candidate keeps %d tokens", len(c.sent))
		}
	})
}

// A slow read looks like an outage, which may have stopped the leader's heartbeats too.
func TestTakeoverNeedsReadsWithinASixthOfTheTTL(t *testing.T) {
	const ttl = time.Second
	for readTime, want := range map[time.Duration]error{ttl / 6: nil, ttl / 4: context.DeadlineExceeded} {
		synctest.Test(t, func(t *testing.T) {
			ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
			defer cancel()
			term, err := Campaign(ctx, &fakeTarget{seen: Seen{Token: Tokens.New(ttl), Fence: 1}, readTime: readTime}, ttl)
			if err == nil {
				term.Resign()
			}
			if !errors.Is(err, want) {
				t.Errorf("a campaign against a dead leader, with reads of %v: got %v, want %v", readTime, err, want)
			}
		})
	}
}

func TestLeaseExpiresByTheHoldersTTL(t *testing.T) {
	token, written := Tokens.New(10*time.Second), time.Unix(1000, 0)
	for _, c := range []struct {
		when, token  string
		written, now time.Time
		want         bool
	}{
		{"just before the TTL", token, written, written.Add(10*time.Second - 1), false},
		{"at the TTL", token, written, written.Add(10 * time.Second), true},
		{"after the clock was set back", token, written, written.Add(-time.Hour), false},
		{"without the server's time", token, written, time.Time{}, false},
		{"without the time of the write", token, time.Time{}, written, false},
		{"for a value without a TTL", "hold", written, written.Add(time.Hour), false},
	} {
		if got := LeaseExpired(c.token, c.written, c.now); got != c.want {
			t.Errorf("%s: LeaseExpired = %v, want %v", c.when, got, c.want)
		}
	}
}

// slowClaims stores a claim after a delay, whether or not its caller still waits.
type slowClaims struct {
	fakeTarget
	mu sync.Mutex
}

func (s *slowClaims) Read(ctx context.Context) (Seen, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.seen, nil
}

func (s *slowClaims) Claim(ctx context.Context, token string, after uint64) error {
	stored := make(chan error, 1)
	time.AfterFunc(100*time.Millisecond, func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		stored <- s.fakeTarget.Claim(ctx, token, after)
	})
	select {
	case err := <-stored:
		return err
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (s *slowClaims) Beat(_ context.Context, _ string, resign bool) error {
	s.seen.Resigned = resign
	return nil
}

func TestCampaignThatEndsDuringItsClaimLeavesNoLeader(t *testing.T) {
	for _, o := range []Options{{}, {Lease: true}, {Lease: true, Try: true}} {
		synctest.Test(t, func(t *testing.T) {
			target := new(slowClaims)
			ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
			defer cancel()
			if _, err := o.Campaign(ctx, target, time.Minute); !errors.Is(err, context.DeadlineExceeded) {
				t.Fatalf("%+v: got %v, want %v", o, err, context.DeadlineExceeded)
			}
			time.Sleep(time.Second)
			if seen, _ := target.Read(t.Context()); seen.Token == "" || !seen.Resigned {
				t.Errorf("%+v: got %+v, want a claim that was stored and withdrawn", o, seen)
			}
		})
	}
}
