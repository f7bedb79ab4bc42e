package fold_test

import (
	"fmt"
	"log"
	"net/http"
	"net/http/httptest"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/examples/routes/gen/routes/v1/routesv1fold"
	"github.com/typedfold/fold/internal/testkit/sandbox"
)

// Serve probes, metrics and a status page, and read the same status in the program.
func ExampleDB_Handler() {
	ctx, nc, dir, stop := sandbox.Start("edge") // a NATS server with this bucket, and an empty directory
	defer stop()

	db, err := fold.Open(ctx, nc, dir, routesv1fold.Edge)
	if err != nil {
		log.Fatal(err)
	}
	defer db.Close()

	admin := httptest.NewServer(db.Handler()) // in production, an http.Server on an internal address
	defer admin.Close()

	for _, path := range []string{"/livez", "/readyz", "/metrics"} {
		resp, err := http.Get(admin.URL + path)
		if err != nil {
			log.Fatal(err)
		}
		resp.Body.Close()
		fmt.Println(path, resp.Status)
	}

	status := db.Status()
	fmt.Println(status.Bucket, "is", status.State)
	fmt.Println("strict check:", status.Ready())
	// Output:
	// /livez 200 OK
	// /readyz 200 OK
	// /metrics 200 OK
	// edge is live
	// strict check: <nil>
}
