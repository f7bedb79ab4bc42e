package partitions

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"strings"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/internal/proof/partitions/judge"
	"github.com/typedfold/fold/runtime/natskv"
)

// bucketLoad is what the workloads on a bucket have in common.
type bucketLoad struct {
	recorder
	bucket string
	conns  []*nats.Conn // one for each client
	opened []io.Closer  // the nodes
}

func (b *bucketLoad) stream() string  { return "KV_" + b.bucket }
func (b *bucketLoad) subject() string { return "$KV." + b.bucket + ".probe" }

func (b *bucketLoad) clientName(i int) string { return fmt.Sprint(b.bucket, "-", i) }

// create makes a bucket that keeps every message, so that the judge sees each write that was ever stored. window is
// its duplicate window, or 0 for the default.
func (b *bucketLoad) create(ctx context.Context, js jetstream.JetStream, window time.Duration) error {
	err := retry(ctx, func(ctx context.Context) error {
		if _, err := natskv.Open(ctx, js, b.bucket, natskv.BucketConfig{Replicas: size}); err != nil {
			return err
		}
		s, err := js.Stream(ctx, b.stream())
		if err != nil {
			return err
		}
		config := s.CachedInfo().Config
		config.MaxMsgsPerSubject, config.Duplicates = 1<<30, cmp.Or(window, config.Duplicates)
		_, err = js.UpdateStream(ctx, config)
		return err
	})
	if err != nil {
		return fmt.Errorf("create the bucket: %w", err)
	}
	return nil
}

// connect returns the connection of the next client.
func (b *bucketLoad) connect(ctx context.Context, w *world) (*nats.Conn, error) {
	i := len(b.conns)
	nc, err := fold.Connect(ctx, w.urls(i), nats.DontRandomize())
	if err != nil {
		return nil, fmt.Errorf("connect %s: %w", b.clientName(i), err)
	}
	b.conns = append(b.conns, nc)
	return nc, nil
}

// openNode connects the next client, and opens a node for it.
func openNode[T any](
	ctx context.Context, w *world, b *bucketLoad, schema fold.Schema[T], opts ...fold.Option,
) (*fold.DB[T], error) {
	name := b.clientName(len(b.conns))
	nc, err := b.connect(ctx, w)
	if err != nil {
		return nil, err
	}
	opts = append(opts, fold.Logger(w.log.With("node", name)), func(c *fold.Config) { c.BucketName = b.bucket })
	db, err := fold.Open(ctx, nc, filepath.Join(w.dir, stores, name), schema, opts...)
	if err != nil {
		return nil, fmt.Errorf("open %s: %w", name, err)
	}
	b.opened = append(b.opened, db)
	return db, nil
}

func (b *bucketLoad) close() {
	for _, n := range b.opened {
		_ = n.Close() // the judge does not read its store
	}
	for _, nc := range b.conns {
		nc.Close()
	}
	b.opened, b.conns = nil, nil
}

func (b *bucketLoad) reconnect() {
	for _, nc := range b.conns[size:] {
		_ = nc.ForceReconnect() // fails only if it is closed, and then so do its calls
	}
}

var errDeclined = errors.New("nothing to do")

// finish records the end of a call, with the outcome that its error states.
func (b *bucketLoad) finish(c *judge.Call, err error) {
	outcome := judge.Failed
	switch written, isWritten := errors.AsType[*fold.WrittenError](err); {
	case isWritten:
		outcome, c.Rev = judge.OK, written.Revision.Seq()
	case errors.Is(err, fold.ErrOutcomeUnknown):
		outcome = judge.Unknown
	case errors.Is(err, fold.ErrDuplicate):
		outcome = judge.Duplicate
	case errors.Is(err, fold.ErrNotWritten):
		outcome = judge.NotWritten
	case errors.Is(err, fold.ErrConflict):
		outcome = judge.Conflict
	case errors.Is(err, fold.ErrFencedOut):
		outcome = judge.FencedOut
	case err == nil, errors.Is(err, errDeclined):
		outcome = judge.OK
	}
	b.end(c, outcome, err)
}

// require makes a call require the revision of a client's copy of its row, if the verb needs one. That copy may be
// stale. Without a row, the call becomes a Create.
func require(c *judge.Call, revision uint64, exists bool) {
	if !c.Verb.RequiresRevision() {
		return
	}
	c.At = revision
	if revision == 0 || !exists {
		c.Verb, c.At = judge.Create, 0
	}
}

// entryOf returns the entry of a message, without what its value says.
func (b *bucketLoad) entryOf(m message) judge.Entry {
	key := strings.TrimPrefix(m.Subject, "$KV."+b.bucket+".")
	return judge.Entry{Rev: m.Seq, Key: key, Deleted: bytes.Contains(m.Header, []byte("KV-Operation:"))}
}

// isRow reports whether a key is not one of fold's own.
func isRow(key string) bool { return !strings.HasPrefix(key, "_fold.") }

// mutatedStamp returns the stamp of a row that Mutate derives from the row that it saw. Any other write's stamp is the
// ID of its call.
func mutatedStamp(c *judge.Call) string { return c.ID + "/" + c.Saw }

// parseStamp returns the ID of the call that wrote a row, and the ID in the row that it saw, if it was a Mutate.
func parseStamp(stamp string) (id, saw string) {
	id, saw, _ = strings.Cut(stamp, "/")
	return id, saw
}
