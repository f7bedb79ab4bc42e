package main

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/natskv"
)

func TestServersMirrorThatChecksConditions(t *testing.T) {
	t.Parallel()
	natstest.EachVersion(t, func(t *testing.T, v natstest.Version) {
		t.Parallel()
		listen := func(o *server.Options) { o.LeafNode.Host, o.LeafNode.Port = "127.0.0.1", -1 }
		srv := natstest.New(t, natstest.Options{Domain: "hub", Tune: listen})
		varz, err := natstest.Raw(srv).Varz(nil)
		testkit.Must(t, err)
		const config = "jetstream {domain: site}\nleafnodes {remotes: [{url: \"nats://127.0.0.1:%d\"}]}\nlog_file: %q\n"
		logFile := filepath.Join(t.TempDir(), "site.log")
		hub := newDesk(t, srv.URL())
		site := newDesk(t, natstest.NewProcess(t, v, fmt.Sprintf(config, varz.LeafNode.Port, logFile)).URL())
		testkit.Eventually(t, "the site reaches the hub", func() bool {
			_, err := site.js.Conn().Request("$JS.hub.API.INFO", nil, time.Second)
			return err == nil
		})
		// expect wants a failure with the text on an old server, and success on any other.
		expect := func(args, text string) {
			t.Helper()
			if v.AtLeast(11) {
				site.expect(0, args)
			} else {
				site.expect(1, args, "2.11.5", text)
			}
		}
		const mirror = " --mirror-domain hub --with none"
		for _, name := range []string{"swapped", "fenced", "shifted"} {
			hub.expect(0, "create "+name+" --with none")
			hub.put(name, "a", 1)
			hub.put(name, "a", 1)
		}

		hub.put("swapped", "a", 1, jetstream.WithExpectLastSequencePerSubject(2))
		expect("create swapped"+mirror, "revision 3 of its origin")

		site.expect(0, "create fenced"+mirror)
		if !v.AtLeast(11) {
			site.expect(0, "check fenced", "skips a conditional write")
		}
		b, err := natskv.Bind(testkit.Context(t), hub.js, "fenced", natskv.BucketConfig{})
		testkit.Must(t, err)
		_, err = runtime.Fence(testkit.Context(t), b, "token")
		testkit.Must(t, err)
		expect("check fenced", "fenced writes")
		site.expect(0, "remove fenced --yes")
		expect("create fenced"+mirror, "fenced writes")

		site.expect(0, "create shifted"+mirror)
		origin, err := hub.js.Stream(testkit.Context(t), "KV_shifted")
		testkit.Must(t, err)
		testkit.Must(t, origin.Purge(testkit.Context(t))) // the mirror keeps its row
		hub.put("shifted", "a", 1, jetstream.WithExpectLastSequencePerSubject(0))
		// The mirror would stall instead if the next write were already in its queue.
		testkit.Eventually(t, "an old mirror has skipped the write", func() bool {
			text, _ := os.ReadFile(logFile)
			return v.AtLeast(11) || strings.Contains(string(text), "> 'KV_shifted': last sequence by subject mismatch")
		})
		hub.put("shifted", "last", 1)
		copied, err := site.js.Stream(testkit.Context(t), "KV_shifted")
		testkit.Must(t, err)
		testkit.Eventually(t, "the mirror has the last row", func() bool {
			_, err := copied.GetLastMsgForSubject(testkit.Context(t), "$KV.shifted.last")
			return err == nil
		})
		expect("check shifted", "shifted the later revisions")
	})
}
