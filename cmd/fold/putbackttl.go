package main

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/typedfold/fold/internal/fold/recovery/restore"
	"github.com/typedfold/fold/runtime/foldhttp"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/store"
)

// rowLife decides with which TTL fold put-back writes a row.
type rowLife struct {
	store   store.Store
	log     kv.LogInfo
	expires func(key string, ttl time.Duration) bool
	// began is when the log was read.
	began time.Time
}

// restOfLife is what remains of a row's TTL.
type restOfLife struct {
	ttl              time.Duration
	expires          time.Time
	hasEnded, isLost bool
}

func newRowLife(ctx context.Context, s store.Store, log kv.LogInfo) (*rowLife, error) {
	expires, err := restore.Expiring(ctx, s)
	return &rowLife{store: s, log: log, expires: expires, began: time.Now()}, err
}

// restOf returns the zero value if value is nil. Each call finds the same rows ended, so that the counts hold.
func (l *rowLife) restOf(key string, value *foldhttp.Row) (restOfLife, error) {
	if value == nil {
		return restOfLife{}, nil
	}
	ttl, err := store.TTLOf(l.store, key, value.Revision)
	if err != nil {
		return restOfLife{}, fmt.Errorf("key %q: %w", key, err)
	}
	if !l.expires(key, ttl) {
		return restOfLife{isLost: ttl > 0}, nil
	}

	left := value.Time.Add(ttl).Sub(cmp.Or(l.log.ServerTime, l.began))
	switch {
	case left <= 0:
		return restOfLife{hasEnded: true}, nil
	case !l.log.Markers.MessageTTL:
		return restOfLife{isLost: true}, nil
	}
	return restOfLife{ttl: ttl, expires: value.Time.Add(ttl)}, nil
}
