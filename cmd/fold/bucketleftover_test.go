package main

import (
	"testing"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/testkit"
)

func TestBucketDeletesRowsThatOnlyAMirrorHas(t *testing.T) {
	t.Parallel()
	hub, site := hubAndSite(t)
	hub.expect(0, "create edge --with none")
	for _, key := range []string{"first", "gone", "last"} {
		hub.put("edge", key, 10)
	}
	site.expect(0, "create edge --mirror-domain hub")
	stream, err := hub.js.Stream(testkit.Context(t), "KV_edge")
	testkit.Must(hub, err)
	testkit.Must(hub, stream.Purge(testkit.Context(t), jetstream.WithPurgeSubject("$KV.edge.gone")))
	site.expect(1, "check edge --fix", `such as "gone"`, "fold bucket check edge --fix --yes")
	site.expect(0, "check edge --fix --yes", "deleted the rows")
	testkit.Eventually(site, "the mirror has caught up", func() bool { return site.info("KV_edge").State.LastSeq == 4 })
}
