package restore

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/kv/kvtest"
	"github.com/typedfold/fold/runtime/store"
)

// olderLog is a log that was created an hour before its clone, as an origin is before its mirror.
type olderLog struct{ *kvtest.Log }

func (l olderLog) Info(ctx context.Context) (kv.LogInfo, error) {
	info, err := l.Log.Info(ctx)
	info.Created = info.Created.Add(-time.Hour)
	return info, err
}

// through returns the options for a restore through a mirror, which copies all keys but route.t.filtered.
func (s *site) through(mirror *kvtest.Log) Options {
	return Options{Site: &Site{
		Mirror:  mirror,
		Created: testkit.Value(mirror.Info(s.Context())).Created.UnixNano(),
		Copies:  func(key string) bool { return key != "route.t.filtered" },
	}}
}

func TestSiteComparesWithItsOrigin(t *testing.T) {
	withSite(t, "test", kv.Scope{}, func(s *site) {
		s.routes(s.log, "a=1 b=1 revoked=1 filtered=1")
		hub := s.log.Clone()
		s.routes(s.log, "a=2 c=1 revoked= filtered=")
		s.routes(hub, "later=1")

		// Without a journal, nothing shows that the mirror has not skipped the revoked key.
		o := s.through(s.log)
		s.want(olderLog{hub}, o, "change:a add:c later:later unsure:revoked")
		o.Overwrite = true
		s.want(olderLog{hub}, o, "change:a add:c delete:later delete:revoked")

		// The origin has none of the store's messages, since it has evicted them.
		s.want(olderLog{kvtest.NewLog(kvtest.Options{Bucket: "test"})}, s.through(s.log), "add:a add:b add:c")
	})
}

func TestSiteRepeatsTheDeletesOfItsJournal(t *testing.T) {
	o := runtime.Options{Journal: runtime.JournalOptions{MaxAge: time.Hour, MaxBytes: 8 << 20}}
	withOptions(t, "test", o, func(s *site) {
		s.routes(s.log, "a=1 revoked=1 again=1")
		hub := s.log.Clone()
		s.routes(s.log, "revoked= again= a=2 a=3")

		// The mirror skips these writes, whose revisions it has already. It then copies the hub's next one.
		s.routes(hub, "skipped=1 again=2")
		s.routes(s.log, "b=1")
		s.want(olderLog{hub}, s.through(s.log), "change:a add:b unsure:again delete:revoked unsure:skipped")
	})
}

func TestSiteRefusesAnotherEnvironment(t *testing.T) {
	withSite(t, "test", kv.Scope{}, func(s *site) {
		time.Sleep(time.Second)
		mirror := kvtest.NewLog(kvtest.Options{Bucket: "test"})
		s.routes(mirror, "a=production")
		s.routes(s.log, "a=staging")

		recreated := kvtest.NewLog(kvtest.Options{Bucket: "test"})
		for name, hub := range map[string]kv.Bucket{"healthy": olderLog{mirror}, "re-created": recreated} {
			if _, err := Compare(s.Context(), s.store, hub, s.through(mirror)); !errors.As(err, new(*refusal)) {
				s.Errorf("with a %s hub, got %v, want a refusal", name, err)
			}
		}
	})
}

func TestFirstUndone(t *testing.T) {
	for name, c := range map[string]struct{ node, bucket, checked, want string }{
		"no change":                 {},
		"a delete":                  {node: "b=", want: "route.t.b"},
		"a new value":               {node: "b=2", want: "route.t.b"},
		"the same value again":      {node: "b=1"},
		"in the checked scope":      {node: "a=2 b=", checked: "route.t."},
		"beside the checked scope":  {node: "a=2 b=", checked: "route.t.a", want: "route.t.b"},
		"written back":              {node: "a=2 b=", bucket: "a=2 b="},
		"written from a newer node": {node: "a=2", bucket: "a=3 b= c=1"},
	} {
		t.Run(name, func(t *testing.T) {
			withSite(t, "test", kv.Scope{}, func(s *site) {
				s.routes(s.log, "a=1 b=1")
				backup := s.log.Clone()
				s.routes(s.log, c.node)
				s.routes(backup, c.bucket)

				checked := testkit.Value(kv.Prefixes("other."))
				if c.checked != "" {
					checked = testkit.Value(kv.Prefixes(c.checked))
				}
				got, _, err := FirstUndone(s.Context(), s.store, backup, kv.AllKeys(), checked)
				if got != c.want || err != nil {
					s.Errorf("got %q and %v, want %q", got, err, c.want)
				}
			})
		})
	}
}

// newMirror is a mirror that was created after the node's last update.
type newMirror struct {
	*kvtest.Log
	created time.Time
}

func (m newMirror) Info(ctx context.Context) (kv.LogInfo, error) {
	info, err := m.Log.Info(ctx)
	info.Created = m.created
	info.Mirror = true
	return info, err
}

func TestFirstUndoneOnARecreatedMirror(t *testing.T) {
	day := runtime.JournalOptions{MaxAge: 24 * time.Hour, MaxBytes: 8 << 20}
	minute := runtime.JournalOptions{MaxAge: time.Minute, MaxBytes: 8 << 20}

	// The hub loses the writes in lost. It then gets those in skipped, which the old mirror does not copy.
	for name, c := range map[string]struct {
		journal             runtime.JournalOptions
		lost, skipped, want string
	}{
		"nothing lost":                      {},
		"a delete":                          {journal: day, lost: "b=", want: "route.t.b"},
		"a delete without a journal":        {lost: "b=", want: "route.t.b"},
		"a delete older than the journal":   {journal: minute, lost: "b=", want: "route.t.b"},
		"a skipped write":                   {journal: day, lost: "a=1", skipped: "c=1"},
		"a skipped write of a deleted key":  {journal: day, lost: "b=", skipped: "b=2"},
		"a skipped write without a journal": {lost: "a=1", skipped: "c=1", want: "route.t.c"},
	} {
		t.Run(name, func(t *testing.T) {
			withOptions(t, "test", runtime.Options{Journal: c.journal}, func(s *site) {
				s.routes(s.log, "a=1 b=1 gone=1 gone=")
				hub := s.log.Clone()
				s.routes(s.log, c.lost)
				s.routes(hub, c.skipped)

				time.Sleep(time.Hour)
				s.routes(hub, "copied=1")
				s.routes(s.log, "copied=1")
				s.routes(hub, "later=1")

				checked := testkit.Value(kv.Prefixes("other."))
				got, _, err := FirstUndone(s.Context(), s.store, newMirror{hub, time.Now()}, kv.AllKeys(), checked)
				if got != c.want || err != nil {
					s.Errorf("got %q and %v, want %q", got, err, c.want)
				}
			})
		})
	}
}

func TestNothingIsUndoneInAStoreThatNoRestoreTakes(t *testing.T) {
	withSite(t, "test", kv.Scope{}, func(s *site) {
		s.routes(s.log, "a=1")
		backup := s.log.Clone()
		s.routes(s.log, "a=2")
		s.setMeta(store.MetaBucket, []byte("other"))

		checked := testkit.Value(kv.Prefixes("other."))
		if got, _, err := FirstUndone(s.Context(), s.store, backup, kv.AllKeys(), checked); got != "" || err != nil {
			s.Errorf("got %q and %v, want no key, since the node could never go on", got, err)
		}
	})
}
