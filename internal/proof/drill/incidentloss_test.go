//go:build unix

package drill

import (
	"bytes"
	"encoding/json"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/nats-io/nats.go"

	routesv1 "github.com/typedfold/fold/examples/routes/gen/routes/v1"
	"github.com/typedfold/fold/examples/routes/gen/routes/v1/routesv1fold"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/runtime/natskv"
)

// This file has what happens to the bucket of an incident.

type incidentKind string

const (
	recreated incidentKind = "re-created"
	restored  incidentKind = "restored"
	// wiped means that NATS loses its disks, and with them the side buckets.
	wiped incidentKind = "wiped"
	// evicted means that the bucket evicts changes while all nodes are down.
	evicted incidentKind = "evicted"
)

// bucketLimit is the limit by which a bucket evicts rows before it is lost.
type bucketLimit string

const (
	noLimit bucketLimit = ""
	maxAge  bucketLimit = "max age"
	maxSize bucketLimit = "max size"
	// overfull is maxSize with more rows on the nodes than fit into the bucket.
	overfull bucketLimit = "overfull"
)

const (
	// evictingBytes holds all changes of an incident, so that only the flood evicts any.
	evictingBytes = 32 << 10
	// limitedBytes is the same for maxSize, with values of up to largeValue bytes.
	limitedBytes = 512 << 10
	largeValue   = 16 << 10
)

// The first bucket has a max age for which the test can wait. Those after a loss have one that no recovery outlasts.
const (
	shortAge = 20 * time.Second
	longAge  = time.Hour
)

// evicts reports whether the nodes need artifacts.
func (in *incident) evicts() bool { return in.kind == evicted || in.limit != noLimit }

// bucketSettings returns the bucket's configuration, and the same as flags of fold bucket create.
func (in *incident) bucketSettings() (config natskv.BucketConfig, flags string) {
	switch {
	case in.kind == evicted:
		config = natskv.BucketConfig{MaxBytes: evictingBytes, DiscardOld: true}
		flags = fmt.Sprint("--discard old --max-bytes ", evictingBytes)
	case in.limit == maxAge:
		config = natskv.BucketConfig{MaxAge: shortAge}
		if in.isLost {
			config.MaxAge = longAge
		}
		flags = fmt.Sprint("--max-age ", config.MaxAge)
	case in.limit != noLimit:
		config = natskv.BucketConfig{MaxBytes: limitedBytes, MaxValueSize: largeValue, DiscardOld: true}
		flags = fmt.Sprint("--discard old --max-bytes ", limitedBytes, " --max-value-size ", largeValue)
	}
	return config, flags
}

func (in *incident) create() {
	config, _ := in.bucketSettings()
	in.bucket = testkit.Value(natskv.Open(in.ctx(), in.js, "edge", config))
}

// happen causes the incident. The busy writer must be stopped.
func (in *incident) happen() {
	in.Logf("the bucket is %s", in.kind)
	in.noteLoss()
	for _, r := range in.regions {
		r.hasPermit = false
	}

	switch in.kind {
	case recreated:
		testkit.Must(in, in.js.DeleteKeyValue(in.ctx(), "edge"))
		in.create()
	case restored:
		testkit.Must(in, in.js.DeleteKeyValue(in.ctx(), "edge"))
		in.restoreBackup()
		if in.limit == maxAge {
			in.raiseMaxAge()
		}
		in.isBackupEmpty = testkit.Value(in.js.Stream(in.ctx(), "KV_edge")).CachedInfo().State.Msgs == 0
	case wiped:
		in.wipe()
	case evicted:
		for _, m := range in.members {
			in.stop(m)
		}
		in.flood()
	}
}

// wipe restarts the hub's server without its files, and creates the bucket as an operator would.
func (in *incident) wipe() {
	nc := in.js.Conn()
	reconnects := nc.Stats().Reconnects
	in.srv.Stop()
	testkit.Must(in, os.RemoveAll(in.hub.storeDir))
	testkit.Must(in, in.srv.Restart())
	in.await("the test has reconnected", 0, func() bool {
		return nc.Stats().Reconnects > reconnects && nc.IsConnected()
	})

	_, flags := in.bucketSettings()
	in.hub.shell.sh("fold bucket create edge " + flags)
	in.create()
}

// flood evicts all changes, and some writes that no node has seen.
func (in *incident) flood() {
	const size = 1 << 10
	for i := range 2 * evictingBytes / size {
		route := &routesv1.Route{Tenant: "flood", Domain: fmt.Sprint("d", i), Origin: strings.Repeat("x", size)}
		testkit.Value(routesv1fold.NewRouteWriter(in.bucket).Put(in.ctx(), route))
	}
	for _, r := range in.regions {
		in.awaitCopied(r)
	}
}

// evictRows makes the bucket evict all rows that it has, while the nodes follow it and so keep them.
func (in *incident) evictRows() {
	if in.limit == maxAge {
		in.awaitAgedOut()
		return
	}

	in.catchUp()
	in.evictedTo = in.changes
	const rows = limitedBytes/largeValue + 8
	for i := range rows {
		testkit.Must(in, in.put("acme", fmt.Sprint("large", i), largeValue-256))
		if i%4 == 0 {
			in.catchUp()
		}
	}
	in.catchUp()
	if in.limit == overfull {
		in.evictedTo = in.changes
		return
	}
	for i := range rows {
		in.delete("acme", fmt.Sprint("large", i))
	}
}

// awaitAgedOut waits until the first bucket has evicted its rows. Lowering its max age for a moment would be quicker,
// but the nodes would take that for a purge.
func (in *incident) awaitAgedOut() {
	if in.lostAt > 0 {
		return
	}
	in.evictedTo = in.changes
	head := in.head()

	in.startWriter()
	defer in.stopWriter()
	tick := time.NewTicker(time.Second)
	defer tick.Stop()
	in.await("the rows have aged out", shortAge, func() bool {
		<-tick.C
		return testkit.Value(in.bucket.Info(in.ctx())).First > head
	})
}

// raiseMaxAge gives a restored bucket the max age of a new one.
func (in *incident) raiseMaxAge() {
	stream := testkit.Value(in.js.Stream(in.ctx(), "KV_edge"))
	config := stream.CachedInfo().Config
	config.MaxAge = longAge
	testkit.Value(in.js.UpdateStream(in.ctx(), config))
}

// awaitCopied waits until a region's stream has all that the hub's has now.
func (in *incident) awaitCopied(r *region) {
	head := in.head()
	in.await("the mirror has caught up", 0, func() bool {
		stream, err := r.js.Stream(in.Context(), "KV_edge")
		return err == nil && stream.CachedInfo().State.LastSeq >= head
	})
}

// streamBackup is what nats stream backup saves.
type streamBackup struct {
	Config json.RawMessage `json:"config"`
	State  json.RawMessage `json:"state"`
	data   bytes.Buffer
}

// ask sends a request to JetStream, and decodes the response.
func (in *incident) ask(subject string, request []byte, response any) {
	in.Helper()
	reply := testkit.Value(in.js.Conn().RequestWithContext(in.ctx(), subject, request))
	if bytes.Contains(reply.Data, []byte(`"error"`)) {
		in.Fatalf("%s: got %s, want no error", subject, reply.Data)
	}
	if response != nil {
		testkit.Must(in, json.Unmarshal(reply.Data, response))
	}
}

func (in *incident) backUp() {
	chunks := testkit.Value(in.js.Conn().SubscribeSync(nats.NewInbox()))
	defer func() { testkit.Must(in, chunks.Unsubscribe()) }()

	in.noteBackup()
	in.backup = new(streamBackup)
	request := fmt.Appendf(nil, `{"deliver_subject":%q,"no_consumers":true}`, chunks.Subject)
	in.ask("$JS.API.STREAM.SNAPSHOT.KV_edge", request, in.backup)
	for {
		chunk := testkit.Value(chunks.NextMsgWithContext(in.ctx()))
		if len(chunk.Data) == 0 {
			return
		}

		in.backup.data.Write(chunk.Data)
		if chunk.Reply != "" {
			testkit.Must(in, chunk.Respond(nil))
		}
	}
}

func (in *incident) restoreBackup() {
	var begun struct {
		Subject string `json:"deliver_subject"`
	}
	in.ask("$JS.API.STREAM.RESTORE.KV_edge", testkit.Value(json.Marshal(in.backup)), &begun)
	in.ask(begun.Subject, in.backup.data.Bytes(), nil)
	in.ask(begun.Subject, nil, nil)
}
