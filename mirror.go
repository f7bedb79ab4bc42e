package fold

import (
	"context"
	"sync"

	"github.com/typedfold/fold/internal/fold/sidestate"
	"github.com/typedfold/fold/internal/nats/setup"
)

// watchMirror reports a problem for as long as the bucket is a mirror whose settings give it other rows than its origin.
func (db *DB[T]) watchMirror(c *Config) {
	js, err := jetStream(db.nc, c.Domain)
	if err != nil {
		return // Open has checked the connection and the domain
	}
	ctx, cancel := context.WithCancel(context.Background())
	var wg sync.WaitGroup
	wg.Go(func() {
		setup.Of(js, c.BucketName).WatchMirror(ctx, func(err error) { db.ReportSide(sidestate.Mirror, err) })
	})
	stop := func() {
		cancel()
		wg.Wait()
	}
	if db.OnClose(stop) != nil {
		stop()
	}
}
