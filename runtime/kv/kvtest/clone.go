package kvtest

import (
	"maps"
	"slices"

	"github.com/typedfold/fold/runtime/kv"
)

// Clone returns an independent log with the same messages, settings and creation time, but no watches, faults or call
// counts. It may be used in another synctest bubble.
func (l *Log) Clone() *Log {
	l.mu.Lock()
	defer l.mu.Unlock()
	c := &Log{
		opts: l.opts, changed: make(chan struct{}), limits: l.limits, created: l.created, stamp: l.stamp,
		first: l.first, live: l.live, soonest: l.soonest, lastInfo: l.lastInfo,
		msgs: make([]*message, len(l.msgs)), byKey: maps.Clone(l.byKey),
	}
	all := make([]message, len(l.msgs))
	for i, m := range l.msgs {
		all[i] = *m
		c.msgs[i] = &all[i]
	}
	for key, revs := range c.byKey {
		c.byKey[key] = slices.Clone(revs)
	}
	return c
}

// Bounds is like Info, but bypasses faults and is not counted as a call.
func (l *Log) Bounds() kv.LogInfo {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.expire()
	return l.info()
}
