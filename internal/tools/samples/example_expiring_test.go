package samples_test

import (
	"fmt"
	"log"
	"time"

	"github.com/typedfold/fold"
	manualv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/manual/v1"
	"github.com/typedfold/fold/internal/testkit/foldtest/gen/manual/v1/manualv1fold"
	"github.com/typedfold/fold/internal/testkit/sandbox"
	"github.com/typedfold/fold/runtime/natskv"
)

func Example_expiring() {
	ctx, nc, dir, stop := sandbox.Start()
	defer stop()
	withTTLs := fold.CreateBucket(fold.BucketConfig{MessageTTL: natskv.Required})
	db, err := fold.Open(ctx, nc, dir, manualv1fold.Bans, withTTLs)
	if err != nil {
		log.Fatal(err)
	}
	defer db.Close()
	_, err = db.Tables.Ban.Put(ctx, &manualv1.Ban{Address: "192.0.2.1"})
	if err != nil {
		log.Fatal(err)
	}

	// The row gets its TTL once the watch runs, so it can't expire before that.
	hasTTL := false
	for event, err := range db.Tables.Ban.Watch(ctx, nil, fold.WithInitial()) {
		if err != nil {
			log.Fatal(err)
		}
		if event.Op == fold.OpAgedOut {
			fmt.Println(event.Key.Address, "has expired")
			break
		}
		if !hasTTL {
			hasTTL = true
			_, err = db.With(fold.WithTTL(time.Second)).Ban.Put(ctx, &manualv1.Ban{Address: "192.0.2.1"})
			if err != nil {
				log.Fatal(err)
			}
		}
	}
	// Output:
	// 192.0.2.1 has expired
}
