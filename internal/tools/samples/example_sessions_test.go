package samples_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"time"

	"github.com/typedfold/fold"
	gatewayv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/gateway/v1"
	"github.com/typedfold/fold/internal/testkit/foldtest/gen/gateway/v1/gatewayv1fold"
	"github.com/typedfold/fold/internal/testkit/sandbox"
)

func Example_sessionsSeveralNames() {
	ctx, nc, dir, stop := sandbox.Start()
	defer stop()
	db, err := fold.Open(ctx, nc, dir, gatewayv1fold.Names, fold.CreateBucket(fold.BucketConfig{}))
	if err != nil {
		log.Fatal(err)
	}
	defer db.Close()

	session, err := db.StartSession(10*time.Second, func(ctx context.Context, s *fold.Session) error {
		batch := db.NewBatch()
		for _, host := range []string{"shop.example", "www.shop.example"} {
			db.With(s).Claim.CreateIn(batch, &gatewayv1.Claim{Host: host, Node: "node-1"})
		}
		return batch.Commit(ctx)
	})
	if err != nil {
		log.Fatal(err)
	}
	for range db.Tables.Claim.Watch(ctx, nil, fold.WithInitial()) {
		break // the batch has arrived
	}

	before, err := db.Tables.Claim.Count(ctx, gatewayv1fold.ClaimAll())
	if err != nil {
		log.Fatal(err)
	}
	if err := session.Close(ctx); err != nil {
		log.Fatal(err)
	}
	if err := db.Sync(ctx); err != nil {
		log.Fatal(err)
	}
	after, err := db.Tables.Claim.Count(ctx, gatewayv1fold.ClaimAll())
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(before, "names before Close,", after, "after")
	// Output:
	// 2 names before Close, 0 after
}

func Example_sessionsHold() {
	ctx, nc, dir, stop := sandbox.Start()
	defer stop()
	db, err := fold.Open(ctx, nc, dir, gatewayv1fold.Names, fold.CreateBucket(fold.BucketConfig{}))
	if err != nil {
		log.Fatal(err)
	}
	defer db.Close()
	const node = "node-1"

	session, err := db.StartSession(10*time.Second, nil)
	if err != nil {
		log.Fatal(err)
	}
	tunnel := func(host string, serve func(context.Context, string) error) error {
		held, release, err := db.With(session).Claim.Hold(ctx, &gatewayv1.Claim{Host: host, Node: node})
		if err != nil {
			return err // fold.ErrTaken if another tunnel has the name
		}
		defer release()
		return serve(held, host) // must stop when held ends
	}

	idle := func(context.Context, string) error { return nil }
	fmt.Println(tunnel("shop.example", func(_ context.Context, host string) error {
		fmt.Println("taken while it is held:", errors.Is(tunnel(host, idle), fold.ErrTaken))
		return nil
	}))
	fmt.Println("after its release:", tunnel("shop.example", idle))
	// Output:
	// taken while it is held: true
	// <nil>
	// after its release: <nil>
}

func Example_sessionsRegister() {
	ctx, nc, dir, stop := sandbox.Start()
	defer stop()
	registry, err := fold.Open(ctx, nc, dir, gatewayv1fold.Registry, fold.CreateBucket(fold.BucketConfig{}))
	if err != nil {
		log.Fatal(err)
	}
	defer registry.Close()
	const address = "192.0.2.1:8080"

	tunnel := &gatewayv1.Tunnel{Service: "web", Node: "edge-1", Address: address}
	_, err = registry.StartSession(10*time.Second, func(ctx context.Context, s *fold.Session) error {
		_, err := registry.With(s).Tunnel.Put(ctx, tunnel)
		return err
	})
	if err != nil {
		log.Fatal(err)
	}
	for e, err := range registry.Tables.Tunnel.Watch(ctx, nil, fold.WithInitial()) {
		fmt.Println(e.New.GetAddress(), e.New.GetSession() != "", err)
		break
	}
	// Output:
	// 192.0.2.1:8080 true <nil>
}
