package fold

import (
	"github.com/typedfold/fold/internal/fold/task"
	"github.com/typedfold/fold/internal/nats/setup"
)

// watchMirror reports a problem for as long as the bucket is a mirror whose settings give it other rows than its origin.
func (db *DB[T]) watchMirror(c *Config) {
	js, err := jetStream(db.nc, c.Domain)
	if err != nil {
		return // Open has checked the connection and the domain
	}
	setup.Of(js, c.BucketName).WatchMirror(task.Of(db))
}
