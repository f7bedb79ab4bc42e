package writes

import (
	"bytes"
	"errors"
	"log/slog"
	"net"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
	"google.golang.org/protobuf/proto"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/internal/testkit"
	lookedv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/looked/v1"
	looked "github.com/typedfold/fold/internal/testkit/foldtest/gen/looked/v1/lookedv1fold"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/runtime/natskv"
)

const (
	rowSubjects = "$KV.test.service."
	// epoch is that of the default duplicate window.
	epoch = 108 * time.Second
)

// world is a server with a bucket that keeps all messages.
type world struct {
	*testing.T
	server  *natstest.Server
	js      jetstream.JetStream
	created time.Time
}

func inWorld(t *testing.T, name string, test func(*world)) {
	t.Run(name, func(t *testing.T) {
		natstest.Virtual(t, func(t *testing.T) {
			w := &world{T: t, server: natstest.New(t), created: time.Now()}
			nc := testkit.Value(w.server.Connect())
			t.Cleanup(nc.Close)
			w.js = testkit.Value(jetstream.New(nc))
			testkit.Value(natskv.Open(t.Context(), w.js, "test", natskv.BucketConfig{}))
			w.configure(func(c *jetstream.StreamConfig) { c.MaxMsgsPerSubject = -1 })
			test(w)
		})
	})
}

func (w *world) stream() jetstream.Stream { return testkit.Value(w.js.Stream(w.Context(), "KV_test")) }

func (w *world) configure(change func(*jetstream.StreamConfig)) {
	config := w.stream().CachedInfo().Config
	change(&config)
	testkit.Value(w.js.UpdateStream(w.Context(), config))
}

// sleepUntil waits until the bucket has an age.
func (w *world) sleepUntil(age time.Duration) { time.Sleep(time.Until(w.created.Add(age))) }

// link is the way from a client to the server. It can hold a row's message back.
type link struct {
	mu sync.Mutex
	// caught, if not nil, gets a function that sends the next message whose subject begins with wanted.
	caught chan func()
	wanted string
	sent   bytes.Buffer
}

func (l *link) write(c net.Conn, p []byte) (int, error) {
	l.mu.Lock()
	l.sent.Write(p)
	caught := l.caught
	if !bytes.Contains(p, []byte("PUB "+l.wanted)) {
		caught = nil
	} else {
		l.caught = nil
	}
	l.mu.Unlock()

	if caught == nil {
		return c.Write(p)
	}
	held := bytes.Clone(p)
	caught <- func() { _, _ = c.Write(held) } // the write's result shows a failure
	return len(p), nil
}

// hold begins a write, and returns once it has sent a row, which has not arrived. send delivers that.
func (l *link) hold(write func() error) (send func(), result <-chan error) {
	return l.holdAt(rowSubjects, write)
}

// holdAt is hold for a message whose subject has a prefix.
func (l *link) holdAt(prefix string, write func() error) (send func(), result <-chan error) {
	caught, done := make(chan func(), 1), make(chan error, 1)
	l.mu.Lock()
	l.caught, l.wanted = caught, prefix
	l.mu.Unlock()
	go func() { done <- write() }()
	select {
	case send = <-caught:
		return send, done
	case err := <-done:
		done <- errors.Join(errors.New("the write has sent nothing to "+prefix), err)
		return func() {}, done
	}
}

// requests returns the subjects of the messages since the last call, apart from a watch's.
func (l *link) requests() (subjects []string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for line := range strings.Lines(l.sent.String()) {
		_, rest, isPub := strings.Cut(line, "PUB ")
		if subject, _, _ := strings.Cut(rest, " "); isPub && !strings.Contains(subject, "CONSUMER") {
			subjects = append(subjects, subject)
		}
	}
	l.sent.Reset()
	return subjects
}

func (w *world) connect() (*link, *nats.Conn) {
	l := new(link)
	nc := testkit.Value(natstest.Connect(w.server.URL(), w.server.Tap(l.write, nil)))
	w.Cleanup(nc.Close)
	return l, nc
}

type node struct {
	*link
	*fold.DB[looked.TestTables]
	looked.ServiceReadWriter
}

func (w *world) node(opts ...fold.Option) *node {
	l, nc := w.connect()
	noSocket := func(c *fold.Config) { c.HTTP.NoSocket = true } // virtual time stands still beside a listener
	opts = append([]fold.Option{fold.Logger(slog.New(slog.DiscardHandler)), noSocket}, opts...)
	db := testkit.Value(fold.Open(w.Context(), nc, w.TempDir(), looked.Test, opts...))
	w.Cleanup(func() { testkit.Must(w, db.Close()) })
	return &node{l, db, db.Tables.Service}
}

// writer has no node.
type writer struct {
	*link
	looked.ServiceWriter
	bucket *natskv.Bucket
}

func (w *world) writer() *writer {
	l, nc := w.connect()
	b := testkit.Value(natskv.Bind(w.Context(), testkit.Value(jetstream.New(nc)), "test", natskv.BucketConfig{}))
	return &writer{l, looked.NewServiceWriter(b), b}
}

// row returns the row of a tenant, with some unique values.
func row(tenant string, aliases ...string) *lookedv1.Service {
	return &lookedv1.Service{Tenant: tenant, Id: 1, Aliases: aliases}
}

func key(tenant string) looked.ServiceKey { return looked.ServiceKey{Tenant: tenant, ID: 1} }

func subject(tenant string) string { return "$KV.test." + key(tenant).String() }

func errOf[T any](_ T, err error) error { return err }

func wantDuplicate(t testing.TB, what string, err error) {
	t.Helper()
	if !errors.Is(err, fold.ErrDuplicate) || errors.Is(err, fold.ErrOutcomeUnknown) {
		t.Errorf("%s: got %v, want an error that matches ErrDuplicate", what, err)
	}
}

// messages returns all that the bucket has.
func (w *world) messages() (all []*jetstream.RawStreamMsg) {
	stream := w.stream()
	for revision := uint64(1); revision <= stream.CachedInfo().State.LastSeq; revision++ {
		all = append(all, testkit.Value(stream.GetMsg(w.Context(), revision)))
	}
	return all
}

// wantTenants checks to which tenants a value has belonged, and that no ID was used twice.
func (w *world) wantTenants(alias string, want ...string) {
	w.Helper()
	var got []string
	ids := map[string]bool{}
	for _, m := range w.messages() {
		id := m.Header.Get(jetstream.MsgIDHeader)
		if ids[id] && id != "" {
			w.Errorf("revision %d has the ID of an earlier message", m.Sequence)
		}
		ids[id] = true

		var service lookedv1.Service
		if strings.HasPrefix(m.Subject, rowSubjects) {
			testkit.Must(w, proto.Unmarshal(m.Data, &service))
		}
		if slices.Contains(service.Aliases, alias) {
			got = append(got, service.Tenant)
		}
	}
	if got = slices.Compact(got); !slices.Equal(got, want) {
		w.Errorf("the value %q has belonged to %q, want %q", alias, got, want)
	}
}
