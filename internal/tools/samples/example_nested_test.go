package samples_test

import (
	"crypto/sha256"
	"fmt"
	"log"

	"github.com/typedfold/fold"
	nestedv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/nested/v1"
	"github.com/typedfold/fold/internal/testkit/foldtest/gen/nested/v1/nestedv1fold"
	"github.com/typedfold/fold/internal/testkit/sandbox"
)

func Example_schemaListsAndMaps() {
	ctx, nc, dir, stop := sandbox.Start("guide")
	defer stop()
	db, err := fold.Open(ctx, nc, dir, nestedv1fold.Guide)
	if err != nil {
		log.Fatal(err)
	}
	defer db.Close()
	hash := sha256.Sum256([]byte("a token"))
	for _, client := range []*nestedv1.Client{
		{Name: "billing", Labels: map[string]string{"env": "prod"}},
		{Name: "ci", Tokens: []*nestedv1.Client_Token{{TokenHash: hash[:]}}},
		{Name: "intern", Labels: map[string]string{"env": "dev"}},
	} {
		if _, err := db.Tables.Client.Put(ctx, client); err != nil {
			log.Fatal(err)
		}
	}

	for row, err := range db.Tables.Client.ListByLabel(ctx, "env", "prod") {
		fmt.Println(row.Key.Name, err)
	}
	row, found, err := db.Tables.Client.GetByToken(ctx, hash[:])
	fmt.Println(row.Key.Name, found, err)
	// Output:
	// billing <nil>
	// ci true <nil>
}

func Example_schemaStopAtTheHost() {
	ctx, nc, dir, stop := sandbox.Start("guide")
	defer stop()
	db, err := fold.Open(ctx, nc, dir, nestedv1fold.Guide, fold.Resident(nestedv1fold.RuleDesc))
	if err != nil {
		log.Fatal(err)
	}
	defer db.Close()
	for _, rule := range []*nestedv1.Rule{{Host: "shop.example", Path: "/api"}, {Host: "*.example", Path: "/"}} {
		if _, err := db.Tables.Rule.Put(ctx, rule); err != nil {
			log.Fatal(err)
		}
	}

	for _, url := range [][2]string{{"shop.example", "/api/v1"}, {"shop.example", "/cart"}, {"a.example", "/cart"}} {
		rule, ok := db.Tables.Rule.PeekByURL(url[0], url[1])
		fmt.Printf("%s%s: %q %t\n", url[0], url[1], rule.GetHost(), ok)
	}
	// Output:
	// shop.example/api/v1: "shop.example" true
	// shop.example/cart: "" false
	// a.example/cart: "*.example" true
}
