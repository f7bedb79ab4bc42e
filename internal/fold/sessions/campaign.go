package sessions

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/typedfold/fold/internal/kv/bucket"
	"github.com/typedfold/fold/internal/kv/elect"
	"github.com/typedfold/fold/runtime/kv"
)

const leaderKey = "leader"

// election implements elect.Target with the bucket's fence.
type election struct {
	bucket Bucket
	beats  heartbeats

	checked  bool // checkElectable has succeeded
	sawToken bool // in any Read
}

func resignation(token string) string { return token + " " + ended }

// checkOrigin refuses a mirror.
func checkOrigin(ctx context.Context, b Bucket, op string) error {
	info, err := b.Info(ctx)
	if err != nil {
		return err
	}
	if info.Mirror {
		return &kv.UnsupportedError{
			Op: op, Setting: "Mirror", Detail: fmt.Sprintf("bucket %q is a mirror", b.Name()),
			Advice: op + " on the bucket that it mirrors",
		}
	}
	return nil
}

// checkElectable refuses a bucket that can't have heartbeats or keep a token. A claim would be refused too, but a standby makes
// none until the leader has died.
func (e *election) checkElectable(ctx context.Context) error {
	b := e.bucket
	if err := checkOrigin(ctx, b, "campaign"); err != nil {
		return err
	}
	if err := e.beats.do(ctx, func(kv.Bucket) error { return nil }); err != nil {
		return err
	}
	err := bucket.CheckFirstFence(ctx, b)
	if errors.Is(err, bucket.ErrAgesOut) { // a claim stores a new record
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
	if part, ok := errors.AsType[*kv.FenceRecordError](err); ok && errors.Is(err, bucket.ErrPartOfFence) {
		return elect.Seen{Fence: part.Revision}, nil // nobody has won, so the next claim replaces it
	}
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

// hasSessions reports whether the heartbeat bucket has other keys than those of elections. It counts the keys first,
// since a listing needs a consumer.
func hasSessions(ctx context.Context, beats kv.Bucket) (bool, error) {
	info, err := beats.Info(ctx)
	if err != nil {
		return false, err
	}
	leader, err := read(ctx, beats, leaderKey) // after the count, which may include a rival's first heartbeat
	if err != nil || info.Subjects == 0 || info.Subjects == 1 && !leader.Version.IsUnknown() {
		return false, err
	}
	keys, err := oldestKeys(ctx, beats)
	return slices.ContainsFunc(keys, func(u kv.Update) bool { return u.Key != leaderKey && !strings.HasPrefix(u.Key, namedPrefix) }), err
}

// checkNoSessions returns an error if the bucket has sessions. The candidate's own fold may lack the owned tables.
func checkNoSessions(ctx context.Context, beats kv.Bucket) error {
	if found, err := hasSessions(ctx, beats); !found {
		return err
	}
	return &kv.UnsupportedError{
		Op: "campaign", Setting: "owner", Detail: fmt.Sprintf("bucket %q has heartbeats of sessions or their cleaners, and a leader would lock those out", beats.Name()),
		Advice: fmt.Sprintf("call Elect, which does not fence, or keep owned rows and the leader's rows in two buckets; if no node has a table with an owner any more, "+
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

func (e *election) Retries(err error) bool { return !Permanent(err) }
