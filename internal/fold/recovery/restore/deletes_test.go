package restore

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/typedfold/fold/internal/store/layout"
	"github.com/typedfold/fold/internal/testkit"
	ft "github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1/foldtestv1fold"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/kv/kvtest"
)

func journaled() runtime.Options {
	return runtime.Options{Journal: runtime.JournalOptions{MaxAge: time.Hour, MaxBytes: 8 << 20}}
}

// settleOnlyFirst gives the store the settled revision of a node that has been busy since its first update.
func (s *site) settleOnlyFirst() { s.setMeta(layout.MetaSettled, []byte("1")) }

// wantUndone checks the key for which the node would ignore the permit of another scope.
func (s *site) wantUndone(b kv.Bucket, want string) {
	s.Helper()
	got, _, err := FirstUndone(s.Context(), s.store, b, kv.AllKeys(), testkit.Value(kv.Prefixes("other.")))
	if got != want || err != nil {
		s.Errorf("got the undone key %q and %v, want %q", got, err, want)
	}
}

func TestABusyNodeRepeatsItsDeletes(t *testing.T) {
	for want, o := range map[string]runtime.Options{
		"later:new delete:revoked": journaled(),
		"later:new unsure:revoked": {},
	} {
		withOptions(t, "test", o, func(s *site) {
			s.routes(s.log, "a=1 revoked=1")
			backup := s.log.Clone()
			s.routes(s.log, "revoked=")
			s.routes(backup, "new=1") // at a revision that the node has passed
			s.settleOnlyFirst()

			s.want(backup, Options{}, want)
			s.wantUndone(backup, "route.t.revoked")
		})
	}
}

func TestABusyNodeDeletesNoValueThatItHasSkipped(t *testing.T) {
	withOptions(t, "test", journaled(), func(s *site) {
		s.routes(s.log, "a=1")
		backup := s.log.Clone()
		s.routes(backup, "skipped=1")
		s.routes(s.log, "b=1 b=")
		s.settleOnlyFirst()

		s.want(backup, Options{}, "unsure:skipped")
		s.wantUndone(backup, "")
	})
}

func TestABusyNodeIsNotUnsureOfWhatEndsByItself(t *testing.T) {
	withSite(t, "tunnels", kv.Scope{}, func(s *site) {
		s.put(s.log, "note.static", "{}", 0)
		s.put(s.log, "note.ended", fmt.Sprintf(`{"by":%q}`, sessionID), 0)
		backup := s.log.Clone()
		s.put(s.log, "note.ended", "", 0)
		s.settleOnlyFirst()
		s.want(backup, Options{}, "owned:ended")
	})

	for verdict, o := range map[string]runtime.Options{"delete": journaled(), "later": {}} {
		withOptions(t, "test", o, func(s *site) {
			key := ft.SessionKey{Region: "eu", ID: 1}.String()
			s.routes(s.log, "a=1")
			s.put(s.log, key, "\x1a\x01u", time.Hour)
			backup := s.log.Clone()
			s.put(s.log, key, "", 0)
			s.settleOnlyFirst()
			s.want(backup, Options{}, verdict+":"+key[len("session.eu."):])
		})
	}
}

func TestOutdated(t *testing.T) {
	for _, c := range []struct {
		options runtime.Options
		want    []string
	}{
		{journaled(), []string{"route.t.changed", "route.t.deleted"}},
		{runtime.Options{}, nil},
	} {
		withOptions(t, "test", c.options, func(s *site) {
			s.routes(s.log, "changed=1 deleted=1 newer=1 gone=1 changed=2 changed=1 changed=3 deleted= newer=2 gone=2")
			refilled := kvtest.NewLog(kvtest.Options{Bucket: "test"})
			s.routes(refilled, "changed=1 deleted=1 newer=3 gone=")

			comparison := testkit.Value(Compare(s.Context(), s.store, refilled, Options{}))
			keys := []string{"route.t.newer", "route.t.gone", "route.t.deleted", "route.t.changed", "route.t.unlisted"}
			if got, err := comparison.Outdated(s.Context(), keys); err != nil || !slices.Equal(got, c.want) {
				s.Errorf("got the keys %v and %v, want %v", got, err, c.want)
			}
		})
	}
}

func TestARestoreDeletesAValueWhoseSuccessorHasExpired(t *testing.T) {
	withOptions(t, "test", journaled(), func(s *site) {
		s.routes(s.log, "a=1 rotated=1")
		backup := s.log.Clone()
		s.put(s.log, "route.t.rotated", encodeRoute(s, "rotated", "1"), time.Second)
		time.Sleep(15 * time.Second)
		s.settleOnlyFirst()

		s.want(backup, Options{}, "delete:rotated")
	})
}
