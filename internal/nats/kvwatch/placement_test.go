package kvwatch

import (
	"encoding/base64"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/typedfold/fold/internal/kv/trim"
	"github.com/typedfold/fold/internal/nats/jsclient"
	"github.com/typedfold/fold/runtime/kv"
)

// The former leader may have crashed, and then has the values of compacted keys again.
func TestAWatchLeavesALeaderThatIsReplacedWhileItOpens(t *testing.T) {
	once := &fakeCluster{history: 1, leaders: []string{"old", "new"}, places: []string{"old", "new"}}
	if server, _, err := once.open(t, kv.Cursor{}); server != "new" || err != nil {
		t.Errorf("after one change: got a consumer on %q and error %v, want one on the new leader", server, err)
	}

	always := &fakeCluster{history: 1, leaders: []string{"a", "b", "b", "c", "c", "a"}, places: []string{"a", "b", "c"}}
	if server, _, err := always.open(t, kv.Cursor{}); !errors.Is(err, kv.ErrWatchLost) {
		t.Errorf("after a change in each try: got a consumer on %q and error %v, want a lost watch", server, err)
	}
}

func TestAWatchResumesOnAFollowerOnlyIfTheRecordAllowsIt(t *testing.T) {
	const cursor = 5
	stored := func(value []byte) string {
		return fmt.Sprintf(`{"message":{"seq":9,"data":%q}}`, base64.StdEncoding.EncodeToString(value))
	}

	for name, c := range map[string]struct{ record, want string }{
		"up to the cursor": {stored(trim.Record{UpTo: cursor}.Bytes()), "follower"},
		"past the cursor":  {stored(trim.Record{UpTo: cursor + 1}.Bytes()), "leader"},
		"unparsable":       {stored([]byte("?")), "leader"},
		"not found":        {`{"error":{"code":404,"err_code":10037,"description":"no message found"}}`, "leader"},
		"failed read":      {`{"error":{"code":500,"err_code":10051,"description":"I/O error"}}`, "leader"},
	} {
		cluster := &fakeCluster{
			history: 1, record: c.record,
			leaders: []string{"leader"}, places: []string{"follower", "leader"},
		}
		if server, _, err := cluster.open(t, kv.CursorAt(cursor)); server != c.want || err != nil {
			t.Errorf("%s: got a consumer on %q and error %v, want one on %q", name, server, err, c.want)
		}
	}
}

func TestOnlyCostlyConsumersAreCreatedOneAtATime(t *testing.T) {
	const oneAtATime, inRounds = 4, 1 + 2 + 4

	for name, c := range map[string]struct {
		history int64
		pending uint64
		after   kv.Cursor
		want    int
	}{
		"many keys with history": {history: 5, pending: 100_000, want: oneAtATime},
		"few keys in scope":      {history: 5, pending: 1000, want: inRounds},
		"no history":             {history: 1, pending: 100_000, want: inRounds},
		"a long backlog":         {history: 5, pending: 99_999, after: kv.CursorAt(1), want: inRounds},
	} {
		cluster := &fakeCluster{
			history: c.history, pending: c.pending, record: `{"message":{"seq":9}}`,
			leaders: []string{"leader"}, places: []string{"follower", "follower", "follower", "leader"},
		}

		server, created, err := cluster.open(t, c.after)
		if server != "leader" || created != c.want || err != nil {
			t.Errorf("%s: got %d consumers, the server %q and error %v, want %d and the leader",
				name, created, server, err, c.want)
		}
	}
}

func TestAMisplacedConsumerLeavesTheLastPlaceToItsSuccessor(t *testing.T) {
	open := func(countsDeleted time.Duration) (server string, refused int, err error) {
		cluster := &fakeCluster{
			history: 1, hasOnePlace: true, countsDeleted: countsDeleted,
			leaders: []string{"leader"}, places: []string{"follower", "follower", "leader"},
		}
		server, _, err = cluster.open(t, kv.Cursor{})
		return server, cluster.refused, err
	}

	for _, lag := range []time.Duration{0, time.Millisecond, time.Second} {
		if server, _, err := open(lag); server != "leader" || err != nil {
			t.Errorf("with a count that lags by %v: got a consumer on %q and error %v, want one on the leader",
				lag, server, err)
		}
	}

	const most = 10
	if _, refused, err := open(time.Hour); jsclient.Code(err) != jsclient.CodeConsumerLimit || refused > most {
		t.Errorf("with a place that stays taken: got error %v after %d refusals, want the limit after at most %d",
			err, refused, most)
	}
}

func TestASlowListOfKeysIsRepeatedOnlyIfAReplicaIsSilent(t *testing.T) {
	for silence, want := range map[time.Duration]int{time.Second: 1, 2 * time.Second: 4} {
		cluster := &fakeCluster{
			history: 5, createTakes: 8 * time.Second, silence: silence,
			leaders: []string{"leader"}, places: []string{"leader"},
		}
		if _, created, err := cluster.open(t, kv.Cursor{}); created != want || err != nil {
			t.Errorf("after a silence of %v: got %d consumers and error %v, want %d", silence, created, err, want)
		}
	}
}
