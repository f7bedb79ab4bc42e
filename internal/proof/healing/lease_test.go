package healing

import (
	"testing"
	"time"

	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/runtime/lease"
)

// The lease of a large store lasts for many minutes.
func TestTheLeaseOfAnEarlierRoundBarsNoExportThatANodeNeeds(t *testing.T) {
	t.Parallel()
	began, cursor := uint64(time.Now().Add(-time.Minute).Unix()), "00"
	for name, record := range map[string]lease.Record{
		"it has ended":        {CompletedAtUnix: &began, CompletedCursorHex: &cursor},
		"its holder has died": {},
	} {
		t.Run(name, func(t *testing.T) {
			p, away := parallelPeers(t), t.TempDir()
			first := p.first(t.TempDir())
			testkit.Must(t, p.node(away).Close())
			p.newest(whole)
			testkit.Eventually(t, "the second round has ended", func() bool { return p.exports.Load() > 1 })

			record.HolderID, record.AcquiredAtUnix, record.ExpiresAtUnix = "another", began, began+3600
			leases := testkit.Value(p.js.KeyValue(testkit.Context(t), "test-artifacts"))
			testkit.Value(leases.Put(testkit.Context(t), "export.test", testkit.Value(record.Encode())))
			p.put(peerRows, peerRows+3)
			p.evict(first)
			returned := p.node(away)
			testkit.Must(t, returned.WaitHydrated(testkit.Context(t)))
			p.wantRows(returned, peerRows+3, 0)
		})
	}
}
