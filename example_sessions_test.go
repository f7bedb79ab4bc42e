package fold_test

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

// Own a host name for as long as the process lives. A standby gets the name once it is free.
func ExampleDB_StartSession() {
	ctx, nc, dir, stop := sandbox.Start() // a NATS server, and an empty directory
	defer stop()
	db, err := fold.Open(ctx, nc, dir, gatewayv1fold.Names, fold.CreateBucket(fold.BucketConfig{}))
	if err != nil {
		log.Fatal(err)
	}
	defer db.Close()

	serving := make(chan struct{}, 2)
	serve := func(_ context.Context, claim *gatewayv1.Claim) {
		fmt.Println(claim.Node, "serves", claim.Host)
		serving <- struct{}{}
	}
	var sessions []*fold.Session
	for _, node := range []string{"node-1", "node-2"} { // in real life, two processes
		claim := &gatewayv1.Claim{Host: "shop.example", Node: node}
		session, err := db.StartSession(10*time.Second, func(ctx context.Context, s *fold.Session) error {
			if _, err := db.With(s).Claim.Create(ctx, claim); err != nil {
				return err // fold.ErrTaken while another session has the name
			}
			go serve(ctx, claim) // must stop when ctx ends
			return nil
		})
		if err != nil {
			log.Fatal(err)
		}
		sessions = append(sessions, session)
		if node == "node-1" {
			sessionsAwait(ctx, serving)
		}
	}

	fmt.Println("node-1 closes its session")
	if err := sessions[0].Close(ctx); err != nil {
		log.Fatal(err)
	}
	sessionsAwait(ctx, serving)

	owner, found, err := db.Tables.Claim.Get(ctx, gatewayv1fold.ClaimKey{Host: "Shop.Example"})
	fmt.Println(owner.GetNode(), found, err)
	// Output:
	// node-1 serves shop.example
	// node-1 closes its session
	// node-2 serves shop.example
	// node-2 true <nil>
}

func sessionsAwait(ctx context.Context, serving <-chan struct{}) {
	select {
	case <-serving:
	case <-ctx.Done():
		log.Fatal("nobody serves the name")
	}
}

// Of all processes that make this call, one at a time runs the function.
func ExampleDB_Elect() {
	ctx, nc, dir, stop := sandbox.Start("rules")
	defer stop()
	db, err := fold.Open(ctx, nc, dir, gatewayv1fold.Rules)
	if err != nil {
		log.Fatal(err)
	}
	defer db.Close()
	ctx, shutDown := context.WithCancel(ctx)
	defer shutDown()

	err = db.Elect(ctx, "default-rule", 10*time.Second, func(ctx context.Context) error {
		defer shutDown() // this example ends with its first term
		fmt.Println("elected")
		_, err := db.Tables.Rule.Create(ctx, &gatewayv1.Rule{Host: "shop.example", Path: "/", Service: "welcome"})
		if errors.Is(err, fold.ErrConflict) {
			return nil // keep what another writer has chosen
		}
		fmt.Println("created the rule:", err)
		return err
	})
	fmt.Println("shut down:", errors.Is(err, context.Canceled))
	// Output:
	// elected
	// created the rule: <nil>
	// shut down: true
}

// Elect the only writer of a bucket.
func ExampleDB_Lead() {
	ctx, nc, dir, stop := sandbox.Start()
	defer stop()
	db, err := fold.Open(ctx, nc, dir, gatewayv1fold.Rules, fold.CreateBucket(fold.BucketConfig{}))
	if err != nil {
		log.Fatal(err)
	}
	defer db.Close()
	ctx, shutDown := context.WithCancel(ctx)
	defer shutDown()

	rule := &gatewayv1.Rule{Host: "shop.example", Path: "/", Service: "web"}
	err = db.Lead(ctx, 10*time.Second, func(ctx context.Context, term *fold.Term) error {
		defer shutDown() // this example ends with its first term
		_, err := db.Tables.Rule.Put(ctx, rule)
		fmt.Println("refused without the term:", errors.Is(err, fold.ErrFencedOut))

		_, err = db.With(term).Rule.Put(ctx, rule)
		fmt.Println("with the term:", err)
		return err
	})
	if !errors.Is(err, context.Canceled) {
		log.Fatal(err)
	}
	// Output:
	// refused without the term: true
	// with the term: <nil>
}
