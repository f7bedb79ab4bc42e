package main

import (
	"context"
	"fmt"
	"io"
	"iter"
	"sync/atomic"
	"time"

	"github.com/typedfold/fold/internal/cli"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/kv"
)

// progress periodically reports what a running command is doing.
type progress struct {
	to     io.Writer
	every  time.Duration
	doing  atomic.Pointer[string]
	paused atomic.Bool
	listed atomic.Uint64 // keys of a bucket
	rows   atomic.Uint64 // of a store
	bytes  atomic.Int64  // transferred
}

// start reports progress until stop is called.
func (p *progress) start() (stop func()) { return cli.Progress(p.every, p.report) }

func (p *progress) step(what string) { p.doing.Store(&what) }

func (p *progress) report(since time.Duration) {
	if p.paused.Load() {
		return
	}
	what := "working"
	if d := p.doing.Load(); d != nil {
		what = *d
	}
	if n := p.listed.Load(); n > 0 {
		what += fmt.Sprintf(", %s listed", plural(n, "key"))
	}
	if n := p.rows.Load(); n > 0 {
		what += fmt.Sprintf(", %s read", plural(n, "row"))
	}
	if n := p.bytes.Load(); n > 0 {
		what += fmt.Sprintf(", %d bytes moved", n)
	}
	fmt.Fprintf(p.to, "fold: %s (%v)\n", what, since.Round(time.Second))
}

// watchedBucket counts listed keys for the progress report.
type watchedBucket struct {
	runtime.Bucket
	p *progress
}

func (b watchedBucket) LastVersions(ctx context.Context, scope kv.Scope) iter.Seq2[kv.KeyVersion, error] {
	return func(yield func(kv.KeyVersion, error) bool) {
		b.p.step("listing the bucket")
		for k, err := range b.Bucket.LastVersions(ctx, scope) {
			if !kv.Reserved(k.Key) {
				b.p.listed.Add(1)
			}
			if !yield(k, err) {
				return
			}
		}
		b.p.step("comparing")
	}
}
