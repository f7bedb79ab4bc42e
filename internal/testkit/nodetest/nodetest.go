// Package nodetest opens nodes of one small schema, for the tests that use the root package.
package nodetest

import (
	"crypto/sha512"
	"fmt"
	"net/http/httptest"
	"testing"

	"github.com/nats-io/nats.go"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/internal/testkit"
	naturalv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/natural/v1"
	"github.com/typedfold/fold/internal/testkit/foldtest/gen/natural/v1/naturalv1fold"
	"github.com/typedfold/fold/internal/testkit/natstest"
)

// DB is a node with sites and ports. Its bucket is named test.
type DB = fold.DB[naturalv1fold.TestTables]

var (
	// Create lets a node create its bucket.
	Create = fold.CreateBucket(fold.BucketConfig{})
	// Shop is the row of a test that needs only one.
	Shop = &naturalv1.Site{Tenant: "acme", Host: "shop.example.com"}
	// ShopKey is the key of Shop.
	ShopKey = naturalv1fold.SiteKey{Tenant: "acme", Host: "shop.example.com"}
)

// NoBallast is an option with which a store reserves no disk space.
func NoBallast(c *fold.Config) { c.Store.BallastBytes = -1 }

// Log returns an option with which the node's log is printed if the test fails.
func Log(t *testing.T) fold.Option { return fold.Logger(testkit.Logger(t, "a node")) }

// LogErrors returns an option with which a connection's errors are printed if the test fails.
func LogErrors(t *testing.T) nats.Option {
	log := testkit.NewLog(t, "a connection")
	return nats.ErrorHandler(func(_ *nats.Conn, _ *nats.Subscription, err error) { fmt.Fprintln(log, err) })
}

// Connect returns a connection that is closed when the test ends.
func Connect(t *testing.T, s *natstest.Server) *nats.Conn {
	t.Helper()
	nc, err := fold.Connect(testkit.Context(t), s.URL(), LogErrors(t))
	testkit.Must(t, err)
	t.Cleanup(nc.Close)
	return nc
}

// Open returns a node with a connection of its own. Both are closed when the test ends.
func Open(t *testing.T, s *natstest.Server, dir string, opts ...fold.Option) *DB {
	t.Helper()
	db, err := fold.Open(testkit.Context(t), Connect(t, s), dir, naturalv1fold.Test, append([]fold.Option{Log(t)}, opts...)...)
	testkit.Must(t, err)
	t.Cleanup(func() { testkit.Must(t, db.Close()) })
	return db
}

// Site returns another row for each i. The rows do not compress.
func Site(i int) *naturalv1.Site {
	return &naturalv1.Site{Tenant: fmt.Sprint("t", i%2), Host: fmt.Sprintf("%x.%d", sha512.Sum512(fmt.Append(nil, i)), i)}
}

// ScanSites reads all sites. It returns their number, or the first error.
func ScanSites(t *testing.T, db *DB) (n int, _ error) {
	for _, err := range db.Tables.Site.List(testkit.Context(t), naturalv1fold.SiteAll()) {
		if err != nil {
			return n, err
		}
		n++
	}
	return n, nil
}

// WantShop fails the test unless the presence of Shop is as wanted.
func WantShop(t *testing.T, db *DB, want bool) {
	t.Helper()
	if got, err := db.Tables.Site.Has(testkit.Context(t), ShopKey); got != want || err != nil {
		t.Fatalf("Has returns %v, %v; want %v", got, err, want)
	}
}

// Get returns the status code and the body of a page. With others, it asks the handler that the nodes share.
func Get(n *fold.Node, path string, others ...*fold.Node) (int, string) {
	h, w := n.Handler(), httptest.NewRecorder()
	if others != nil {
		h = fold.Handler(n, others...)
	}
	h.ServeHTTP(w, httptest.NewRequest("GET", path, nil))
	return w.Code, w.Body.String()
}
