package restore

import (
	"bytes"
	"errors"
	"fmt"
	"log/slog"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/typedfold/fold/internal/fold/write/plan"
	"github.com/typedfold/fold/internal/testkit"
	foldtestv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1"
	ft "github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1/foldtestv1fold"
	"github.com/typedfold/fold/internal/testkit/foldtest/gen/owned/v1/ownedv1fold"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/kv/kvtest"
	"github.com/typedfold/fold/runtime/store"
	"github.com/typedfold/fold/runtime/store/logstore"
)

const sessionID = "session-10-ABCDEFGHIJKLMNOPQRST"

// site is a bucket and a node that follows it.
type site struct {
	*testing.T
	log   *kvtest.Log
	store store.Store
	fold  *runtime.Fold
}

// withSite runs a test on the bucket "test", with the tables Route and Session, or on "tunnels", with the owned table Note.
func withSite(t *testing.T, bucket string, scope kv.Scope, test func(*site)) {
	withOptions(t, bucket, runtime.Options{Scope: scope}, test)
}

// withOptions is withSite for a node with any options.
func withOptions(t *testing.T, bucket string, o runtime.Options, test func(*site)) {
	synctest.Test(t, func(t *testing.T) {
		s := &site{T: t, log: kvtest.NewLog(kvtest.Options{Bucket: bucket, Limits: kvtest.Limits{AllowTTL: true}})}
		var err error
		s.store, err = logstore.Open(filepath.Join(t.TempDir(), "store"), logstore.Options{})
		testkit.Must(s, err)
		o.Logger = slog.New(slog.DiscardHandler)
		b := runtime.NewBuilder(s.log, s.store, o)
		if bucket == "tunnels" {
			_, err = ownedv1fold.RegisterNote(b)
		} else {
			_, err = ft.RegisterRoute(b)
			testkit.Must(s, err)
			_, err = ft.RegisterSession(b)
		}
		testkit.Must(s, err)
		s.fold, err = b.Start(t.Context())
		testkit.Must(s, err)
		defer func() { testkit.Must(s, s.fold.Close()) }()
		test(s)
	})
}

// put writes a key, or deletes it if value is "". The node has applied that when put returns.
func (s *site) put(log *kvtest.Log, key, value string, ttl time.Duration) {
	time.Sleep(time.Millisecond)
	if value == "" {
		log.Remove(key)
	} else {
		_, err := log.Put(s.Context(), key, []byte(value), kv.PutOptions{TTL: ttl})
		testkit.Must(s, err)
	}
	time.Sleep(100 * time.Millisecond)
}

// routes writes routes of the tenant t, given as domain=node. "domain=" deletes one, and "domain=!" is invalid.
func (s *site) routes(log *kvtest.Log, routes string) {
	for r := range strings.FieldsSeq(routes) {
		domain, node, _ := strings.Cut(r, "=")
		value := node
		if node != "" && node != "!" {
			value = encodeRoute(s, domain, node)
		}
		s.put(log, "route.t."+domain, value, 0)
	}
}

// want checks the verdicts other than Same, and returns the writes.
func (s *site) want(b kv.Bucket, o Options, want string) map[string]plan.Change {
	s.Helper()
	c, err := Compare(s.Context(), s.store, b, o)
	testkit.Must(s, err)
	testkit.Must(s, c.FindDeletes(s.Context()))
	var got []string
	names := []string{Add: "add", Change: "change", Delete: "delete", Later: "later", Unsure: "unsure", Owned: "owned", Outside: "outside"}
	testkit.Must(s, c.Each(s.Context(), func(step Step) error {
		if step.Verdict != Same {
			got = append(got, names[step.Verdict]+":"+step.Key[strings.LastIndex(step.Key, ".")+1:])
		}
		return nil
	}))
	if text := strings.Join(got, " "); text != want {
		s.Errorf("verdicts %q, want %q", text, want)
	}
	writes := map[string]plan.Change{}
	testkit.Must(s, c.EachChange(s.Context(), func(c plan.Change) error {
		c.New.Bytes = bytes.Clone(c.New.Bytes)
		writes[c.Key] = c
		return nil
	}))
	return writes
}

func (s *site) setMeta(name string, value []byte) {
	testkit.Must(s, s.store.Apply(s.Context(), &store.Batch{Ops: []store.Op{{Key: store.MetaKey(name), Value: value}}}, s.store.Cursor()))
}

func TestOlderBackupAndLaterWrites(t *testing.T) {
	withSite(t, "test", kv.Scope{}, func(s *site) {
		s.routes(s.log, "a=1 b=1 c=1 d=1 e=1 f=1 f=")
		backup := s.log.Clone()
		s.routes(s.log, "a=2 b= c=2 f=2 g="+sessionID)
		s.routes(backup, "c=3 d= h=3")
		s.want(backup, Options{}, "change:a later:c later:d add:f add:g delete:b later:h")
		s.want(backup, Options{Overwrite: true}, "change:a change:c add:d add:f add:g delete:b delete:h")
		s.want(backup, Options{Prefix: "route.t.b"}, "delete:b")
	})
}

func TestDeletesStayWithinTablesAndScope(t *testing.T) {
	scope, err := kv.Prefixes("route.t.", "session.")
	if err != nil {
		t.Fatal(err)
	}
	withSite(t, "test", scope, func(s *site) {
		keys := []string{"route.t.a", "route.t.a.longer", "route.t2.b", "other"}
		for _, key := range keys {
			s.put(s.log, key, "x", 0)
		}
		backup := s.log.Clone()
		for _, key := range keys {
			s.put(s.log, key, "", 0)
		}
		s.want(backup, Options{Scope: scope}, "delete:a outside:longer")
		s.want(backup, Options{Scope: scope, Overwrite: true}, "delete:a outside:longer")
		s.setMeta(store.MetaPendingAudit, kv.PendingAudit{Why: kv.AuditListing, At: 1}.AppendBytes(nil))
		s.want(backup, Options{Scope: scope}, "unsure:a outside:longer")
	})
}

func TestRejectedValuesAreNotWritten(t *testing.T) {
	withSite(t, "test", kv.Scope{}, func(s *site) {
		s.routes(s.log, "a=1 b=1 b=! c=1")
		backup := s.log.Clone()
		s.routes(s.log, "a=2 a=! c= c=! d=!")
		if got := s.want(backup, Options{}, "change:a unsure:c")["route.t.a"].New.Bytes; string(got) != encodeRoute(s, "a", "2") {
			s.Errorf("wrote %q, want the last accepted value", got)
		}
	})
}

func TestRowsGetTheRestOfTheirTTL(t *testing.T) {
	withSite(t, "test", kv.Scope{}, func(s *site) {
		key := func(id int64) string { return ft.SessionKey{Region: "eu", ID: id}.String() }
		const user = "\x1a\x01u"
		s.put(s.log, key(1), user, 30*time.Minute)
		s.put(s.log, key(2), user, time.Hour)
		backup := s.log.Clone()
		s.put(s.log, key(1), user, time.Hour)
		s.put(s.log, key(2), user, time.Minute)
		s.put(s.log, key(3), user, time.Minute)
		path := s.store.Info().Path
		testkit.Must(s, s.fold.Close())
		time.Sleep(10 * time.Minute)
		var err error
		s.store, err = logstore.Open(path, logstore.Options{ReadOnly: true})
		testkit.Must(s, err)
		defer func() { testkit.Must(s, s.store.Close()) }()
		verdicts := strings.ReplaceAll("change:"+key(1)+" delete:"+key(2), "session.eu.", "")
		expires := time.Unix(0, s.want(backup, Options{}, verdicts)[key(1)].New.Expires)
		if ttl := time.Until(expires); ttl.Round(time.Minute) != 50*time.Minute {
			s.Errorf("TTL %v, want 50m", ttl)
		}
	})
}

func TestSessionsKeepTheirRows(t *testing.T) {
	withSite(t, "tunnels", kv.Scope{}, func(s *site) {
		owned := fmt.Sprintf(`{"by":%q}`, sessionID)
		s.put(s.log, "note.ended", owned, 0)
		backup := s.log.Clone()
		s.put(s.log, "note.ended", "", 0)
		s.put(s.log, "note.lost", owned, 0)
		s.put(s.log, "note.static", `{"by":"session-of-mine"}`, 0)
		s.put(s.log, "note.taken", "{}", 0)
		s.put(backup, "note.taken", owned, 0)
		s.put(backup, "note.new", owned, 0)
		s.want(backup, Options{Overwrite: true}, "owned:lost add:static owned:taken delete:ended owned:new")
	})
}

func TestRefusals(t *testing.T) {
	withSite(t, "test", kv.Scope{}, func(s *site) {
		refuses := func(b kv.Bucket, o Options, why string) {
			s.Helper()
			if _, err := Compare(s.Context(), s.store, b, o); !errors.As(err, new(*refusal)) || !strings.Contains(err.Error(), why) {
				s.Errorf("error %v, want a refusal with %q", err, why)
			}
		}
		refuses(s.log, Options{}, "first load")
		time.Sleep(time.Second)
		namesake := kvtest.NewLog(kvtest.Options{Bucket: "test"})
		s.routes(namesake, "a=1")
		s.routes(s.log, "a=1")
		refuses(namesake, Options{Overwrite: true}, "another bucket")
		refuses(kvtest.NewLog(kvtest.Options{Bucket: "other"}), Options{}, `not "other"`)
		refuses(s.log, Options{Prefix: "routes."}, "begins with")
		s.setMeta("loading", []byte("9"))
		refuses(s.log, Options{}, "first load")
	})
}

func encodeRoute(s *site, domain, node string) string {
	value, err := proto.Marshal(&foldtestv1.Route{Tenant: "t", Domain: domain, NodeId: node})
	testkit.Must(s, err)
	return string(value)
}

func TestAKeptRowEndsWithItsTTL(t *testing.T) {
	withSite(t, "test", kv.Scope{}, func(s *site) {
		s.routes(s.log, "first=1")
		backup := s.log.Clone()
		s.put(s.log, "route.t.long", encodeRoute(s, "long", "1"), time.Hour)
		s.put(s.log, "route.t.short", encodeRoute(s, "short", "1"), time.Minute)
		path := s.store.Info().Path
		testkit.Must(s, s.fold.Close())
		time.Sleep(10 * time.Minute)

		s.store = testkit.Value(logstore.Open(path, logstore.Options{ReadOnly: true}))
		defer func() { testkit.Must(s, s.store.Close()) }()
		writes := s.want(backup, Options{}, "add:long")
		ttl := time.Until(time.Unix(0, writes["route.t.long"].New.Expires))
		if ttl.Round(time.Minute) != 50*time.Minute {
			s.Errorf("got the TTL %v, want 50m", ttl)
		}
	})
}
