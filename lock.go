package fold

import (
	"context"
	"time"

	"github.com/typedfold/fold/runtime"
)

// ErrLockLost matches the error of [DB.Lock] or [DB.TryLock] if the lock was lost while work ran. The work may be done
// in part or in full, and another process may have run at the same time.
var ErrLockLost = runtime.ErrLockLost

// Lock runs work once, while no other call in any process holds the name. It waits for the lock, syncs, calls work,
// releases the lock, and returns work's error. Reads in work therefore see all that earlier holders wrote.
//
// The node renews the lock for as long as work runs. If the process dies, another gets the lock after ttl, which is in
// whole seconds, from 1 s to 10 min. name is 1 to 255 bytes of UTF-8, without control characters.
//
// work must return when its context ends. That happens when the lock is lost, when ctx ends, and at Close. After a
// loss the error matches [ErrLockLost], even if work returns nil. A holder that was paused can still write after
// another has got the lock, so use conditional writes: Create, Update or Mutate.
//
// Lock waits through outages. It fails without calling work when ctx ends, when the node stops, for a denied
// permission, on a mirror, in a hook, and inside work for the same name.
func (db DB[T]) Lock(ctx context.Context, name string, ttl time.Duration, work func(context.Context) error) error {
	return db.Node.Lock(ctx, name, ttl, work)
}

// TryLock is like [DB.Lock], but returns an error that matches [ErrTaken] instead of waiting for a holder. It also
// fails if NATS is down. It takes the lock of a dead holder once that holder's TTL has passed.
func (db DB[T]) TryLock(ctx context.Context, name string, ttl time.Duration, work func(context.Context) error) error {
	return db.Node.TryLock(ctx, name, ttl, work)
}
