package samples_test

import (
	"fmt"
	"log"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold"
	manualv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/manual/v1"
	"github.com/typedfold/fold/internal/testkit/foldtest/gen/manual/v1/manualv1fold"
	"github.com/typedfold/fold/internal/testkit/sandbox"
	"github.com/typedfold/fold/runtime/natskv"
)

func Example_slipstream() {
	ctx, nc, dir, stop := sandbox.Start()
	defer stop()
	js, err := jetstream.New(nc)
	if err != nil {
		log.Fatal(err)
	}
	bucket, err := js.CreateKeyValue(ctx, jetstream.KeyValueConfig{Bucket: "bans"})
	if err != nil {
		log.Fatal(err)
	}
	db, err := fold.Open(ctx, nc, dir, manualv1fold.Bans, func(c *fold.Config) {
		c.NATS.EmptyPut = natskv.EmptyPutIsTombstone
	})
	if err != nil {
		log.Fatal(err)
	}
	defer db.Close()
	_, err = db.Tables.Ban.Put(ctx, &manualv1.Ban{Address: "crawler"})
	if err != nil {
		log.Fatal(err)
	}

	// Delete a row as slipstream does, with a plain NATS client.
	_, err = bucket.Put(ctx, "ban.crawler", nil)
	if err != nil {
		log.Fatal(err)
	}
	if err := db.Sync(ctx); err != nil {
		log.Fatal(err)
	}
	found, err := db.Tables.Ban.Has(ctx, manualv1fold.BanKey{Address: "crawler"})
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println("found:", found)
	// Output:
	// found: false
}
