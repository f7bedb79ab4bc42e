package sidebucket

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/nats/jsapi"
)

// Set is the side buckets of one data bucket. It is safe for concurrent use.
type Set struct {
	api    jsapi.Client
	prefix string // of the JetStream API
	data   string
	store  string // replaces the name of Manifests and Files, unless it is ""
	// readsAll makes Find judge a bucket by all of its contents, not by a sample.
	readsAll bool
	// accountDenied is when a request for the account's limits was last denied.
	accountDenied *atomic.Pointer[time.Time]
}

// Of returns the side buckets of a data bucket, without contacting the server. The set sends each request once.
func Of(js jetstream.JetStream, data string, send jsapi.Send) *Set {
	ifConnected := func(ctx context.Context, nc *nats.Conn, m *nats.Msg) (*nats.Msg, error) {
		if !nc.IsConnected() { // a buffered request could reach a server that has lost the data bucket since
			return nil, nats.ErrDisconnected
		}
		return send(ctx, nc, m)
	}

	return &Set{
		api:           jsapi.Client{JS: js, Send: ifConnected},
		prefix:        jsapi.Prefix(js),
		data:          data,
		accountDenied: new(atomic.Pointer[time.Time]),
	}
}

// WithTries returns a set that sends an unanswered read up to n times. gaveUp is as in jsapi.Client.
func (s *Set) WithTries(n int, gaveUp *atomic.Bool) *Set {
	other := *s
	other.api.Tries = n
	other.api.GaveUp = gaveUp
	return &other
}

// WithStore returns a set whose Manifests and Files have another name.
func (s *Set) WithStore(name string) *Set {
	other := *s
	other.store = name
	return &other
}

func (s *Set) bucket(k Kind) string {
	if s.store != "" && k.holdsArtifacts() {
		return s.store
	}
	return k.Bucket(s.data)
}

func (s *Set) stream(k Kind) string { return k.streamOf(s.bucket(k)) }

// Found is a side bucket that exists.
type Found struct {
	Info *jetstream.StreamInfo
	// Proven is false for a bucket that was made by hand, if it is empty or its values may not be read. Keys may be added
	// to it, but its settings and its other keys must stay as they are.
	Proven bool
}

// Find returns a side bucket, or an error that matches ErrMissing or ErrForeign. The data bucket need not exist.
func (s *Set) Find(ctx context.Context, k Kind) (Found, error) {
	info, err := s.info(ctx, s.stream(k), nil)
	if err != nil {
		return Found{}, err
	}
	if info == nil {
		return Found{}, s.missing(k)
	}
	proven, err := s.recognize(ctx, k, info)
	if err != nil {
		return Found{}, err
	}
	return Found{Info: info, Proven: proven}, nil
}

// Ensure is like Find, but creates a side bucket that is missing. It returns ErrNoData if the data bucket is missing too,
// since any stream blocks the restore of an account. If the user may not create it, the error matches both ErrMissing and
// nats.ErrPermissionViolation.
func (s *Set) Ensure(ctx context.Context, k Kind) (Found, error) {
	if found, err := s.Find(ctx, k); !errors.Is(err, ErrMissing) {
		return found, err
	}
	data, err := s.dataInfo(ctx)
	if err != nil {
		return Found{}, err
	}
	if k == Files {
		return s.createFiles(ctx, data)
	}
	c := s.config(k, &data.Config)
	found, err := s.create(ctx, k, &c, data)
	if limitOf(err) != "" && c.MaxBytes != k.MaxBytes() {
		c.MaxBytes = k.MaxBytes()
		return s.create(ctx, k, &c, data)
	}
	return found, err
}

// createWait bounds the wait until each server of a cluster knows a new stream.
const createWait = 2 * time.Second

// create relies on a lookup afterwards rather than on the answer: another node may have been first, and some providers
// answer late or in another format. data describes the data bucket, and may be nil.
func (s *Set) create(
	ctx context.Context, k Kind, c *jetstream.StreamConfig, data *jetstream.StreamInfo,
) (Found, error) {
	refused := s.createBeside(ctx, c)
	mayExist := errors.Is(refused, jsapi.ErrUnparsable) || hasCode(refused, jetstream.JSErrCodeStreamNameInUse)
	if refused == nil || mayExist {
		s.await(ctx, c.Name, createWait, replicatedBeside(data))
	}
	found, err := s.Find(ctx, k)
	if refused != nil && errors.Is(err, ErrMissing) {
		return Found{}, s.notCreated(k, c, refused)
	}
	return found, err
}

// createBeside creates a stream in the cluster of the data bucket. Without a placement, a server would choose the
// connection's cluster. The placement stays: most roles may not update a stream, and a server can take a reset for a
// move.
func (s *Set) createBeside(ctx context.Context, c *jetstream.StreamConfig) error {
	if cluster := s.otherCluster(ctx, c); cluster != "" {
		placed := *c
		placed.Placement = &jetstream.Placement{Cluster: cluster}
		if c.Placement != nil {
			placed.Placement.Tags = c.Placement.Tags
		}

		if s.api.Request(ctx, "STREAM.CREATE."+c.Name, &placed, nil) == nil {
			return nil
		}
	}
	return s.api.Request(ctx, "STREAM.CREATE."+c.Name, c, nil)
}

// otherCluster returns the data bucket's cluster if a stream with these settings might be created in another, or "".
func (s *Set) otherCluster(ctx context.Context, c *jetstream.StreamConfig) string {
	connected := s.api.JS.Conn().ConnectedClusterName()
	isPlaced := c.Placement != nil && c.Placement.Cluster != ""
	if isPlaced || connected == "" {
		return ""
	}

	data, err := s.dataInfo(ctx)
	if err != nil || !jsapi.Clustered(data) || data.Cluster.Name == connected {
		return ""
	}
	return data.Cluster.Name
}

// Remove deletes a side bucket. It returns ErrMissing if there is none, and ErrForeign unless the bucket is proven to be one.
// Remove Files before Manifests, by which an empty object store is recognised.
func (s *Set) Remove(ctx context.Context, k Kind) error {
	if _, err := s.prove(ctx, k); err != nil {
		return err
	}
	return s.delete(ctx, s.stream(k))
}

// prove is Find before a change of the whole stream. A sample is not enough for that, since earlier releases wrote to a
// user's bucket of such a name.
func (s *Set) prove(ctx context.Context, k Kind) (Found, error) {
	thorough := *s
	thorough.readsAll = true
	found, err := thorough.Find(ctx, k)
	if err == nil && !found.Proven {
		err = s.foreign(k, "it was made by hand, and no value of fold could be read from it")
	}
	return found, err
}

func (s *Set) delete(ctx context.Context, stream string) error {
	err := s.api.Request(ctx, "STREAM.DELETE."+stream, nil, nil)
	if err != nil && !hasCode(err, jetstream.JSErrCodeStreamNotFound) {
		return fmt.Errorf("delete stream %s: %w", stream, err)
	}
	return nil
}
