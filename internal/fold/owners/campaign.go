package owners

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/typedfold/fold/internal/fold/firstfence"
	"github.com/typedfold/fold/internal/sys/elect"
	"github.com/typedfold/fold/runtime/kv"
)

const leaderKey = "leader"

// Campaign runs elect.Campaign on a bucket. It reports the failures of the campaign and of the term to health. cursor returns
// the revision that the candidate's fold has reached.
func Campaign(ctx context.Context, b Bucket, ttl time.Duration, cursor func() uint64, health *Health) (*elect.Term, error) {
	e := &election{bucket: b, cursor: cursor, beats: heartbeats{of: b, create: true}}
	r := &reportedElection{election: e, reads: health.reporter(), writes: health.reporter()}
	term, err := elect.Campaign(ctx, r, ttl)
	if err != nil {
		r.close()
		return nil, err
	}
	context.AfterFunc(term.Context(), r.close)
	return term, nil
}

// reportedElection reports the results of an election's requests, except for an error that Campaign returns.
type reportedElection struct {
	*election
	reads, writes *reporter
	seen          elect.Seen
	leads         bool
}

func (r *reportedElection) Read(ctx context.Context) (elect.Seen, error) {
	seen, err := r.election.Read(ctx)
	if err == nil && seen != r.seen { // a leader's write was stored, so a failed claim is not sent again
		r.seen = seen
		r.writes.report(nil)
	}
	return seen, r.report(r.reads, err)
}

func (r *reportedElection) Claim(ctx context.Context, token string, after uint64) error {
	return r.report(r.writes, r.election.Claim(ctx, token, after))
}

func (r *reportedElection) Beat(ctx context.Context, token string, resign bool) error {
	r.leads = true
	return r.report(r.writes, r.election.Beat(ctx, token, resign))
}

func (r *reportedElection) report(to *reporter, err error) error {
	if r.leads || !permanent(err) {
		to.report(err)
	}
	return err
}

func (r *reportedElection) close() {
	r.reads.close()
	r.writes.close()
}

// election implements elect.Target.
type election struct {
	bucket Bucket
	cursor func() uint64
	beats  heartbeats

	checked  bool // checkElectable has succeeded
	sawToken bool // in any Read
}

func resignation(token string) string { return token + " " + ended }

// checkElectable refuses a bucket that can't have heartbeats or keep a token. A claim would be refused too, but a standby makes
// none until the leader has died.
func (e *election) checkElectable(ctx context.Context) error {
	b := e.bucket
	info, err := b.Info(ctx)
	if err != nil {
		return err
	}
	if info.Mirror {
		return &kv.UnsupportedError{
			Op: "campaign", Setting: "Mirror", Detail: fmt.Sprintf("bucket %q is a mirror", b.Name()), Advice: "campaign on the bucket that it mirrors",
		}
	}
	if err := e.beats.do(ctx, func(kv.Bucket) error { return nil }); err != nil {
		return err
	}
	err = firstfence.Check(ctx, b)
	if errors.Is(err, firstfence.ErrAgesOut) { // a claim stores a new record
		return nil
	}
	return err
}

func (e *election) Read(ctx context.Context) (elect.Seen, error) {
	if !e.checked {
		if err := e.checkElectable(ctx); err != nil {
			return elect.Seen{}, err
		}
		e.checked = true
	}
	fence, err := e.bucket.FenceRecord(ctx)
	if err != nil && !errors.Is(err, kv.ErrKeyNotFound) {
		return elect.Seen{}, err
	}
	var beat kv.Entry
	err = e.beats.do(ctx, func(b kv.Bucket) (err error) {
		beat, err = read(ctx, b, leaderKey)
		return err
	})
	e.sawToken = e.sawToken || fence.Token != ""
	resigned := string(beat.Value) == resignation(fence.Token)
	return elect.Seen{Token: fence.Token, Fence: fence.Revision, Beat: beat.Version.Seq(), Resigned: resigned}, err
}

func (e *election) Claim(ctx context.Context, token string, after uint64) error {
	if err := e.checkNotAhead(ctx); err != nil {
		return err
	}
	if !e.sawToken { // otherwise sessions were locked out already
		e.beats.open = nil // opening it again refuses a bucket whose keys are another program's
		if err := e.beats.do(ctx, func(b kv.Bucket) error { return checkNoSessions(ctx, b) }); err != nil {
			return err
		}
	}
	if _, err := e.bucket.ReplaceFence(ctx, token, after); !errors.Is(err, kv.ErrFenceMoved) {
		return err
	}
	return nil
}

// checkNotAhead returns an error if the fold has revisions that the bucket lacks. A candidate finds a re-created or rewound bucket
// vacant before its fold notices the change. It would fence that bucket, and take its old rows for caught up.
func (e *election) checkNotAhead(ctx context.Context) error {
	cursor := e.cursor()
	info, err := e.bucket.Info(ctx)
	if err == nil && info.Last < cursor {
		return fmt.Errorf("bucket %q ends at revision %d, below the fold's %d; it may have been re-created or rewound", e.bucket.Name(), info.Last, cursor)
	}
	return err
}

// checkNoSessions returns an error if the heartbeat bucket has other keys than the leader's. The candidate's own fold may
// lack the owned tables. It counts the keys, since the role leader can't list them.
func checkNoSessions(ctx context.Context, beats kv.Bucket) error {
	info, err := beats.Info(ctx)
	if err != nil {
		return err
	}
	leader, err := read(ctx, beats, leaderKey) // after the count, which may include a rival's first heartbeat
	if err != nil || info.Subjects == 0 || info.Subjects == 1 && !leader.Version.IsUnknown() {
		return err
	}
	return &kv.UnsupportedError{
		Op: "campaign", Setting: "owner", Detail: fmt.Sprintf("bucket %q has heartbeats of sessions or their cleaners, and a leader would lock those out", beats.Name()),
		Advice: fmt.Sprintf("keep owned rows and the leader's rows in two buckets; if no node has a table with an owner any more, "+
			"run `fold bucket remove %s --only sessions`", strings.TrimSuffix(beats.Name(), kv.HeartbeatSuffix)),
	}
}

func (e *election) Beat(ctx context.Context, token string, resign bool) error {
	if resign {
		token = resignation(token)
	}
	return e.beats.do(ctx, func(b kv.Bucket) error {
		_, err := b.Put(ctx, leaderKey, []byte(token), kv.PutOptions{})
		return err
	})
}

func (e *election) Retries(err error) bool { return !permanent(err) }
