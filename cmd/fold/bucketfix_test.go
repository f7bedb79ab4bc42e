package main

import (
	"strings"
	"testing"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/cli"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
)

// failedWait returns the output of a fold wait that fails with a text. It repeats one that timed out before it got that far.
func (d desk) failedWait(text string) (output string) {
	d.Helper()
	testkit.Eventually(d, "the wait fails with the text", func() bool {
		r := run(d.T, map[string]string{"NATS_URL": d.url, "NATS_USER": "admin", "NATS_PASSWORD": "p"}, "wait", "--bucket", "edge", "--timeout", "500ms")
		output = r.out + r.err
		if r.code == cli.ExitOK {
			d.Fatalf("the wait succeeded: %s", output)
		}
		return strings.Contains(output, text)
	})
	return output
}

func TestServersMoveOnlyWhatFits(t *testing.T) {
	t.Parallel()
	natstest.EachVersion(t, func(t *testing.T, v natstest.Version) {
		t.Parallel()
		d := newDesk(t, natstest.NewProcess(t, v, smallAccount(t)).URL())
		if d.js.Conn().ConnectedServerVersion() == "2.12.0" {
			d.expect(0, "create edge --max-bytes 1MB --with none")
			d.expect(1, "check edge --fix", "2.12.1") // no setting mends this version
			return
		}
		d.expect(0, "create edge --max-bytes 1MB --storage memory --with sessions")
		d.follow(d.failedWait("fold bucket create edge --with fleet"))
		testkit.Must(d, d.js.DeleteStream(testkit.Context(t), "KV_edge"))
		d.expect(0, "create edge --max-bytes 49MB --with none")

		created := d.info("KV_edge-owners").Created
		d.expect(1, "check edge --fix --yes", "fixed: changed stream KV_edge-fleet from memory storage to file storage",
			"was not moved", "needs 1.0 MiB")
		if !d.info("KV_edge-owners").Created.Equal(created) {
			t.Error("the heartbeats were deleted, although the account has no room for them")
		}
		d.expect(0, "check edge --fix --yes --max-bytes 5MB --with permit",
			`fixed: changed bucket "edge" from --max-bytes 49MB to --max-bytes 5MB`, "fixed: changed stream KV_edge-owners", "fixed: created stream KV_edge-permit")
	})
}

func TestBucketAcceptsARosterOnlyOnRequest(t *testing.T) {
	t.Parallel()
	d := newDesk(t, natstest.New(t).URL())
	d.expect(0, "create edge --with none")
	config := d.info("KV_edge").Config
	config.Metadata = map[string]string{"fold.roster_move": "1", "team": "network"}
	_, err := d.js.UpdateStream(testkit.Context(t), config)
	testkit.Must(d, err)
	d.expect(1, "check edge --fix --yes", "has not finished", "--accept-roster")
	d.expect(1, "create edge --with fleet", "--accept-roster")
	d.expect(2, "check edge --accept-roster", "needs --fix")
	d.follow(d.failedWait("has not finished"))
	if left := d.info("KV_edge").Config.Metadata; left["team"] != "network" || left["fold.roster_move"] != "" {
		t.Errorf("the metadata is %v", left)
	}
}

func TestWaitSaysWhoForgetsDeadNodes(t *testing.T) {
	t.Parallel()
	d := newDesk(t, natstest.New(t).URL())
	d.expect(0, "create edge --with fleet")
	_, err := d.js.Publish(testkit.Context(t), "$KV.edge-fleet.pod", []byte(`{"name":"pod","instance":"ABC","version":"","forget_after":1}`))
	testkit.Must(d, err)
	holdsAll(t, d.failedWait("1 missing"), "only a running node removes", "fold fleet forget")
}

func TestBucketCutsAMirrorsHistoryOnlyWithYes(t *testing.T) {
	t.Parallel()
	hub, site := hubAndSite(t)
	hub.expect(0, "create edge --ttls --history 2 --with none")
	hub.put("edge", "a", 10)
	hub.put("edge", "a", 10)
	site.expect(0, "create edge --mirror-domain hub --with none")
	hub.expect(0, "check edge --fix --history 1 --yes")

	site.expect(1, "check edge --fix", "will delete values", "fold bucket check edge --fix --yes")
	if n := site.info("KV_edge").State.Msgs; n != 2 {
		t.Fatalf("without --yes, the mirror has %d values, want 2", n)
	}
	site.expect(0, "check edge --fix --yes", `fixed: gave bucket "edge" its origin's max_msgs_per_subject=1`)
	if n := site.info("KV_edge").State.Msgs; n != 1 {
		t.Errorf("with --yes, the mirror has %d values, want 1", n)
	}
}

func TestBucketRemoveNotesFollowers(t *testing.T) {
	t.Parallel()
	d := newDesk(t, natstest.New(t).URL())
	d.expect(0, "create edge --with fleet")
	if out := d.expect(0, "remove edge --dry-run"); strings.Contains(out, "still followed") {
		t.Errorf("without followers: %s", out)
	}
	_, err := d.js.CreateConsumer(testkit.Context(t), "KV_edge", jetstream.ConsumerConfig{Durable: "node"})
	testkit.Must(d, err)
	for _, flags := range []string{"--dry-run", "--yes --only fleet", "--yes"} {
		d.expect(0, "remove edge "+flags, "still followed", "consumers: 1")
	}
}

func TestServersSideBucketsGiveWayToTheData(t *testing.T) {
	t.Parallel()
	natstest.EachVersion(t, func(t *testing.T, v natstest.Version) {
		t.Parallel()
		d := newDesk(t, natstest.NewProcess(t, v, smallAccount(t)).URL())
		d.expect(0, "create edge --max-bytes 5MB")
		roster, store := d.info("KV_edge-fleet").Config, d.info("OBJ_edge-artifacts").Config.MaxBytes
		roster.MaxBytes = 20 << 20 // earlier releases made large ones
		_, err := d.js.UpdateStream(testkit.Context(t), roster)
		testkit.Must(d, err)
		wantLimits := func(roster, store int64) {
			t.Helper()
			r, s := d.info("KV_edge-fleet").Config.MaxBytes, d.info("OBJ_edge-artifacts").Config.MaxBytes
			if r != roster || s != store {
				t.Fatalf("the roster has a limit of %d and the store of %d, want %d and %d", r, s, roster, store)
			}
		}

		d.expect(1, "check edge --fix --yes --max-bytes 49MB")
		wantLimits(roster.MaxBytes, store)
		d.expect(0, "check edge --fix --yes --max-bytes 20MB", "lowered the size limit of stream KV_edge-fleet")
		wantLimits(1<<20, store)
		d.expect(0, "check edge --fix --yes --max-bytes 40MB", "lowered the size limit of stream OBJ_edge-artifacts")
		wantLimits(1<<20, 2<<20)
	})
}
