package sessions

import (
	"testing"
	"time"

	"github.com/typedfold/fold/internal/kv/elect"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/runtime/kv"
)

func TestFormatOfHeartbeats(t *testing.T) {
	tables := &Tables{ID: "0123456789ab"}
	ofOrigin := &standby{tables: tables}
	ofMirror := &standby{tables: tables, info: kv.LogInfo{Mirror: true, Created: time.Unix(0, 0xabc)}}

	for _, c := range []struct{ format, got, want string }{
		{"a session's key", sessionPrefix, "session."},
		{"a session's heartbeat", live, "live"},
		{"a session's last heartbeat", ended, "ended"},
		{"the leader's key", leaderKey, "leader"},
		{"a named election's key", prefixOfName("a-Z_9/b.é") + leaderKey, "session.elect.a-Z_9/b=2E=C3=A9.leader"},
		{"the key of a leader's scope", prefixOfName("job") + scopeKey, "session.elect.job.scope"},
		{"a leader's scope", (&Scopes{reconciled: []string{"a.", "b."}}).note("token"), "ORXWWZLOEBQS4IDCFY"},
		{"a lock's key", prefixOfName("a-Z_9/b.é") + lockKey, "session.elect.a-Z_9/b=2E=C3=A9.lock"},
		{"a leader's resignation", resignation("token"), "token ended"},
		{"a cleaner's lease", ofOrigin.key(1), "cleaner.0123456789ab.1"},
		{"a cleaner's lease for a mirror", ofMirror.key(0), "cleaner.0123456789ab-abc.0"},
	} {
		testkit.Released(t, c.format, c.got, c.want)
	}
}

// Other nodes read the TTL of a session or a leader from its name.
func TestFormatOfNames(t *testing.T) {
	const random = "ABCDEFGHIJKLMNOPQR27"
	for prefix, kind := range map[string]elect.Kind{"session-15-": sessionIDs, "term-15-": elect.Tokens} {
		name := kind.New(15 * time.Second)
		testkit.Released(t, "a name before its random part", name[:max(0, len(name)-len(random))], prefix)

		if ttl, ok := kind.TTL(prefix + random); !ok || ttl != 15*time.Second {
			t.Errorf("the released name %s has TTL %v, %v; want 15s", prefix+random, ttl, ok)
		}
	}
}
