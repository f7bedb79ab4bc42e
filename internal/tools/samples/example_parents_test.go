package samples_test

import (
	"fmt"
	"log"

	"github.com/typedfold/fold"
	manualv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/manual/v1"
	"github.com/typedfold/fold/internal/testkit/foldtest/gen/manual/v1/manualv1fold"
	"github.com/typedfold/fold/internal/testkit/sandbox"
)

func Example_parents() {
	ctx, nc, dir, stop := sandbox.Start("manual")
	defer stop()
	db, err := fold.Open(ctx, nc, dir, manualv1fold.Manual)
	if err != nil {
		log.Fatal(err)
	}
	defer db.Close()
	for _, path := range []string{"users/ann", "users/ann/keys/1", "users/ann/photo", "users/ann-marie/photo"} {
		if _, err := db.Tables.File.Put(ctx, &manualv1.File{Path: path, Content: []byte("x")}); err != nil {
			log.Fatal(err)
		}
	}

	for row, err := range db.Tables.File.List(ctx, manualv1fold.FileUnder("users/ann")) {
		if err != nil {
			log.Fatal(err)
		}
		fmt.Println(row.Key.Path)
	}
	// Output:
	// users/ann/keys/1
	// users/ann/photo
}
