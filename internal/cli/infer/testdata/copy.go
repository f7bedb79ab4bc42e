// This program folds buckets, writes their rows to others, and prints the rejected keys. The test generates its main.
package main

import (
	"context"
	"fmt"
	"iter"
	"log"
	"os"

	"google.golang.org/protobuf/proto"

	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/natskv"
	"github.com/typedfold/fold/runtime/store/logstore"
)

var ctx = context.Background()

func must[T any](v T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return v
}

type job struct {
	builder *runtime.Builder
	copy    runtime.Bucket
	name    runtime.WriterOption
	tables  []func()
}

func open(name string) *job {
	js := must(must(natskv.Connect(ctx, natskv.ConnectOptions{URL: os.Args[1]})).JetStream())
	bucket := must(natskv.Bind(ctx, js, name, natskv.BucketConfig{}))
	return &job{
		builder: runtime.NewBuilder(bucket, must(logstore.Open(name+".log", logstore.Options{})), runtime.Options{}),
		copy:    must(natskv.Bind(ctx, js, name+"-copy", natskv.BucketConfig{})),
		name:    runtime.WithLogicalBucket(name),
	}
}

type table[K runtime.Key, V proto.Message] interface {
	Get(context.Context, K) (V, bool, error)
	List(context.Context, runtime.Prefix[K], ...runtime.ReadOption) runtime.Rows[K, V]
	Count(context.Context, runtime.Prefix[K]) (uint64, error)
	Rejected(context.Context) iter.Seq2[*runtime.Rejection, error]
}

func add[K runtime.Key, V proto.Message](j *job, t table[K, V], all runtime.Prefix[K], mutate func(context.Context, K, func(V, bool) (V, error)) (runtime.Rev[K], error)) {
	j.tables = append(j.tables, func() {
		left := must(t.Count(ctx, all))
		for row, err := range t.List(ctx, all) {
			if v, _, err := t.Get(ctx, must(row, err).Key); !proto.Equal(must(v, err), row.Value) {
				log.Fatalf("Get and List differ at %v", row.Key)
			}
			must(mutate(ctx, row.Key, func(V, bool) (V, error) { return row.Value, nil }))
			left--
		}
		if left != 0 {
			log.Fatalf("Count and List differ in %T", t)
		}
		for rejection, err := range t.Rejected(ctx) {
			fmt.Println(must(rejection, err).Key)
		}
	})
}

func (j *job) run() {
	f := must(j.builder.Start(ctx))
	must(0, f.WaitHydrated(ctx))
	for _, copyRows := range j.tables {
		copyRows()
	}
	must(0, f.Close())
}
