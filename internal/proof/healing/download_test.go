package healing

import (
	"context"
	"crypto/rand"
	"fmt"
	"io"
	"os"
	"sync/atomic"
	"testing"
	"time"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/runtime/artifact/objects"
	"github.com/typedfold/fold/runtime/kv"
)

// metered is a store that counts the bytes which are read from it.
type metered struct {
	objects.Store
	read *atomic.Int64
}

type meteredBody struct {
	io.ReadCloser
	read *atomic.Int64
}

func (b meteredBody) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	b.read.Add(int64(n))
	return n, err
}

func (m metered) Get(ctx context.Context, key string) (io.ReadCloser, objects.Info, error) {
	body, info, err := m.Store.Get(ctx, key)
	return meteredBody{body, m.read}, info, err
}

func (m metered) GetFrom(ctx context.Context, key string, offset int64) (io.ReadCloser, objects.Info, error) {
	body, info, err := m.Store.(objects.Ranged).GetFrom(ctx, key, offset)
	return meteredBody{body, m.read}, info, err
}

func TestADamagedStoresArtifactIsDownloadedOnce(t *testing.T) {
	const values, valueBytes = 40, 256 << 10 // so that the files below 1 MiB, which are not kept, are a small part
	p, dir, peer, ctx := parallelPeers(t), t.TempDir(), t.TempDir(), testkit.Context(t)
	withArtifacts := p.option
	p.option = func(c *fold.Config) {
		withArtifacts(c)
		c.Store.MemTableBytes = 4 << 20 // beside the stores of other tests, the default would make small sstables
	}
	db := p.first(dir)
	for i := range values {
		value := make([]byte, valueBytes)
		rand.Read(value)
		written := testkit.Value(p.bucket.Put(ctx, fmt.Sprint("large.", i), value, kv.PutOptions{}))
		testkit.Must(t, db.WaitApplied(ctx, written))
	}
	p.evict(db)
	p.publish(db, time.Now())
	testkit.Must(t, db.Close())
	testkit.Must(t, os.CopyFS(peer, os.DirFS(dir)))
	harm(t, dir, "MANIFEST-*", emptyFile)
	p.node(peer)

	var read atomic.Int64
	wantWell(t, p.node(dir, fold.Artifacts(metered{p.store, &read})), peerRows)
	if got, once := read.Load(), int64(values*valueBytes); got < once || got > once*3/2 {
		t.Errorf("the node has downloaded %d bytes, want little more than %d", got, once)
	}
}
