package samples_test

import (
	"fmt"
	"log"

	"github.com/typedfold/fold"
	gatewayv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/gateway/v1"
	"github.com/typedfold/fold/internal/testkit/foldtest/gen/gateway/v1/gatewayv1fold"
	"github.com/typedfold/fold/internal/testkit/sandbox"
)

func Example_routerOverlap() {
	ctx, nc, dir, stop := sandbox.Start("rules")
	defer stop()
	old, err := fold.Open(ctx, nc, dir, gatewayv1fold.Rules, fold.Overlap())
	if err != nil {
		log.Fatal(err)
	}
	_, err = old.Tables.Rule.Put(ctx, &gatewayv1.Rule{Host: "shop.example", Path: "/", Service: "web"})
	if err != nil {
		log.Fatal(err)
	}

	rules, err := fold.Open(ctx, nc, dir, gatewayv1fold.Rules, fold.Overlap())
	if err != nil {
		log.Fatal(err)
	}
	defer rules.Close()
	if err := old.Close(); err != nil {
		log.Fatal(err)
	}
	fmt.Println(rules.Tables.Rule.Count(ctx, gatewayv1fold.RuleAll()))
	// Output:
	// 1 <nil>
}
