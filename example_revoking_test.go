package fold_test

import (
	"fmt"
	"log"
	"time"

	"github.com/typedfold/fold"
	accessv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/access/v1"
	"github.com/typedfold/fold/internal/testkit/foldtest/gen/access/v1/accessv1fold"
	"github.com/typedfold/fold/internal/testkit/sandbox"
)

// Accept an API key only while no revocation can have passed this node by.
func ExampleStrictReadiness() {
	ctx, nc, dir, stop := sandbox.Start("access") // a NATS server with this bucket, and an empty directory
	defer stop()

	db, err := fold.Open(ctx, nc, dir, accessv1fold.Access,
		fold.Join("", nil), // under the host's name; give names if processes share a host
		fold.StrictReadiness(),
		fold.ForgetAfter(time.Minute), // so that a dead node does not fail every wait
	)
	if err != nil {
		log.Fatal(err)
	}
	defer db.Close()
	lookUp := func(id string) (*accessv1.Credential, bool, error) {
		if err := db.Ready(); err != nil {
			return nil, false, err // answer with 503
		}
		return db.Tables.Credential.Get(ctx, accessv1fold.CredentialKey{ID: id})
	}

	if _, err := db.Tables.Credential.Put(ctx, &accessv1.Credential{Id: "k1"}); err != nil {
		log.Fatal(err)
	}
	sandbox.Await(ctx, func() bool { return db.Ready() == nil }) // Open can return before the node is ready
	_, found, err := lookUp("k1")
	fmt.Println(found, err)
	// Output: true <nil>
}
