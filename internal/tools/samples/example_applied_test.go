package samples_test

import (
	"context"
	"fmt"
	"log"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/sandbox"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/natskv"
	"github.com/typedfold/fold/runtime/store/pebblestore"
)

func Example_watchApplied() {
	ctx, nc, dir, stop := sandbox.Start("edge")
	defer stop()
	js := testkit.Value(jetstream.New(nc))
	writer := testkit.Value(js.KeyValue(ctx, "edge"))

	for _, key := range []string{"route.shop", "route.blog"} {
		testkit.Value(writer.PutString(ctx, key, "web:80"))
		watchOneUpdate(ctx, js, dir)
	}
	// Output:
	// put route.shop web:80
	// stopped at 1 <nil>
	// put route.blog web:80
	// stopped at 2 <nil>
}

// watchOneUpdate stands for one run of a program, which ends after its first update.
func watchOneUpdate(ctx context.Context, js jetstream.JetStream, dir string) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	bucket, err := natskv.Bind(ctx, js, "edge", natskv.BucketConfig{})
	if err != nil {
		log.Fatal(err)
	}
	disk, err := pebblestore.Open(dir, pebblestore.Options{})
	if err != nil {
		log.Fatal(err)
	}
	defer disk.Close()

	parse := func(u *kv.Update) (string, bool) { // false would skip the update
		return fmt.Sprintf("%s %s %s", u.Op, u.Key, u.Value), true
	}
	apply := func(_ context.Context, changes []string) error {
		for _, change := range changes {
			fmt.Println(change)
		}
		cancel()
		return nil
	}
	config := runtime.WatchConfig{Watcher: bucket, Reader: bucket, Store: disk}
	cursor, err := runtime.WatchApplied(ctx, config, parse, apply) // runs until ctx ends
	fmt.Println("stopped at", cursor, err)
}
