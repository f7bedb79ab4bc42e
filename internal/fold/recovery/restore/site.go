package restore

import (
	"context"

	"github.com/typedfold/fold/runtime/kv"
)

// Site is the mirror through which a restore has found its bucket.
type Site struct {
	Mirror kv.Bucket
	// Created is the mirror's creation time.
	Created int64
	// Copies reports whether a key passes the mirror's filter.
	Copies func(key string) bool
}

// copies reports whether the restore may judge a key.
func (c *Comparison) copies(key string) bool {
	return c.options.Site == nil || c.options.Site.Copies(key)
}

// placeLog works out how the bucket's log relates to the store's. It needs the time of the store's last write.
func (c *Comparison) placeLog() {
	created := c.Log.Created.UnixNano()
	if created == c.source.log {
		return
	}
	c.maySkip = c.Log.Mirror || c.options.Site != nil

	// A mirror has its own creation time, but its origin's revisions and times. So an origin that is older than the
	// store's last write is the log that the store has followed, or else another environment's.
	if c.options.Site == nil || created >= c.source.head.UnixNano {
		c.newLog = created
	}
}

// checkEnvironment sets Unrelated, and returns an error if the bucket only shares its name with the store's. related
// is true if the bucket has one of the store's messages.
func (c *Comparison) checkEnvironment(ctx context.Context, related bool) error {
	created := c.Log.Created.UnixNano()
	site := c.options.Site
	followsMirror := site != nil && site.Created == c.source.log
	if related || followsMirror || created == c.source.log {
		return nil
	}

	if created < c.source.head.UnixNano {
		return c.ofAnotherBucket()
	}
	c.Unrelated = true
	if site == nil {
		return nil
	}

	// Any store could be that of an origin which was re-created. But the mirror still has the earlier messages.
	atMirror, err := Compare(ctx, c.source.Store, site.Mirror, Options{Scope: c.options.Scope})
	if err == nil {
		c.Unrelated = atMirror.Unrelated
	}
	return err
}
