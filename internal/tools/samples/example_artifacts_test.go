package samples_test

import (
	"fmt"
	"log"
	"path/filepath"

	"github.com/typedfold/fold"
	routesv1 "github.com/typedfold/fold/examples/routes/gen/routes/v1"
	"github.com/typedfold/fold/examples/routes/gen/routes/v1/routesv1fold"
	"github.com/typedfold/fold/internal/testkit/sandbox"
	"github.com/typedfold/fold/runtime/artifact/objects"
	"github.com/typedfold/fold/runtime/artifact/objects/dir"
	"github.com/typedfold/fold/runtime/artifact/objects/s3"
)

func Example_artifactsOutsideNATS() {
	ctx, nc, tmp, stop := sandbox.Start("edge")
	defer stop()
	url, data := "file://"+filepath.ToSlash(tmp), filepath.Join(tmp, "data")

	openers := objects.Openers{"s3": s3.OpenURL, "file": dir.OpenURL}
	store, err := openers.Open(ctx, url, objects.Options{}) // such as s3://backup/folds?region=eu-central-1
	if err != nil {
		log.Fatal(err)
	}
	db, err := fold.Open(ctx, nc, data, routesv1fold.Edge, fold.Artifacts(store))
	if err != nil {
		log.Fatal(err)
	}
	defer db.Close()
	fmt.Println(db.Status().Bucket, "is open")
	// Output: edge is open
}

func Example_artifactsInNATS() {
	ctx, nc, data, stop := sandbox.Start("edge")
	defer stop()

	db, err := fold.Open(ctx, nc, data, routesv1fold.Edge, fold.Artifacts())
	if err != nil {
		log.Fatal(err)
	}
	defer db.Close()

	_, err = db.Tables.Route.Put(ctx, &routesv1.Route{Tenant: "acme", Domain: "shop", Origin: "shop:80"})
	fmt.Println(err)
	// Output: <nil>
}

func Example_keepEvictedRows() {
	ctx, nc, data, stop := sandbox.Start("edge")
	defer stop()

	db, err := fold.Open(ctx, nc, data, routesv1fold.Edge, fold.KeepEvictedRows())
	if err != nil {
		log.Fatal(err)
	}
	defer db.Close()
	fmt.Println(db.Status().Bucket, "is open")
	// Output: edge is open
}
