// Package program writes the data of a fixture, and reports what it reads there. It uses only the public API.
package program

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/client"
	"github.com/typedfold/fold/internal/proof/compat/testdata/program/pb"
	"github.com/typedfold/fold/internal/proof/compat/testdata/program/pb/pbfold"
)

const ledger = "nova://bank/ledger"

// longOwner is stored in an index by its hash.
var longOwner = strings.Repeat("x", 5000)

// Write fills the bucket and the stream, and leaves in dir the stores "edge" and "bank", an artifact of the first, and
// page tokens.
func Write(ctx context.Context, nc *nats.Conn, nova *client.Client, dir string) {
	// A node records the limits of a bucket that can evict. This one never fills up.
	evicting := fold.BucketConfig{DiscardOld: true, MaxBytes: 64 << 20, MaxValueSize: 16 << 10}
	db := openEdge(ctx, nc, filepath.Join(dir, "edge"), fold.CreateBucket(evicting), fold.Author("deploy"))
	writeRules(ctx, db.Tables.Rule)
	writeJobs(ctx, db.Tables.Job)

	// Both values are rejected. The first key keeps its last good value.
	bucket := must(must(jetstream.New(nc)).KeyValue(ctx, "edge"))
	must(bucket.Put(ctx, pbfold.JobKey{Tenant: "t1", ID: 1}.String(), []byte{0xFF}))
	must(bucket.Put(ctx, pbfold.JobKey{Tenant: "t1", ID: 99}.String(), []byte{0xFF}))
	check(db.Sync(ctx))

	var tokens []string
	for _, list := range pagedLists(ctx, db.Tables.Job) {
		var token string
		for _, err := range list(fold.Page("", &token)) {
			check(err)
		}
		tokens = append(tokens, token)
	}
	check(os.WriteFile(filepath.Join(dir, "tokens.txt"), []byte(strings.Join(tokens, "\n")), 0o644))

	must(db.Export(ctx, filepath.Join(dir, "artifact")))
	check(db.Close())

	writeLedger(ctx, nova, filepath.Join(dir, "bank"))
}

func writeRules(ctx context.Context, rules pbfold.RuleReadWriter) {
	for _, rule := range []*pb.Rule{
		{Host: "*.example.com", Path: "/", Service: "any", Allowed: []string{"10.0.0.0/8", "2001:db8::/32"}},
		{Host: "Shop.example.com", Path: "/api/", Service: "old"},
		{Host: "shop.example.com", Path: "/api/", Service: "api", Allowed: []string{"10.1.0.0/16"}},
		{Host: "shop.example.com", Path: "=/api/login", Service: "login", Password: []byte("secret")},
		{Host: "bücher.example", Path: "/", Service: "books"},
		{Host: "deleted.example", Path: "/", Service: "deleted"},
		{Host: "purged.example", Path: "/", Service: "purged"},
	} {
		must(rules.Put(ctx, rule))
	}

	check(rules.Delete(ctx, pbfold.RuleKey{Host: "deleted.example", Path: "/"}))
	check(rules.Delete(ctx, pbfold.RuleKey{Host: "purged.example", Path: "/"}, fold.Purge()))
}

func writeJobs(ctx context.Context, jobs pbfold.JobReadWriter) {
	for i := range uint32(12) {
		job := &pb.Job{
			Tenant:   fmt.Sprint("t", i%2),
			Id:       i,
			Owner:    fmt.Sprint("owner", i%4),
			Tokens:   []*pb.Job_Token{{Hash: fmt.Append(nil, "a", i)}, {Hash: fmt.Append(nil, "b", i)}},
			Labels:   map[string]string{"env": fmt.Sprint("e", i%3)},
			Queue:    fmt.Sprint("q", i%2),
			Priority: int32(i*7%12) - 6,
		}
		if i%5 != 0 {
			job.Due = timestamppb.New(time.Unix(1796040000+int64(i*5%12), 0))
		}
		must(jobs.Create(ctx, job)) // a conditional write to one replica is stored with a short ID
	}

	must(jobs.Put(ctx, &pb.Job{Tenant: "t0", Id: 0, Owner: longOwner}))
	check(jobs.Delete(ctx, pbfold.JobKey{Tenant: "t0", ID: 2}))
}

func writeLedger(ctx context.Context, nova *client.Client, dir string) {
	check(nova.CreateStream(ctx, ledger, client.StreamConfig{}))

	stream := pbfold.NewBankStream(nova, ledger)
	for i := range uint32(16) {
		must(stream.Append(ctx, &pb.Entry{Account: i % 3, Cents: int64(i)}))
	}

	bank := must(fold.OpenProjection(ctx, stream, dir, pbfold.ProjectBank, applyEntry, noBallast))
	check(bank.Close())
}

// applyEntry sets one record aside.
func applyEntry(tx *pbfold.BankTx, r pbfold.BankRecord) error {
	if r.Value.Cents == 13 {
		return fold.RejectRecord(errors.New("unlucky"))
	}

	account, _, err := tx.Account.Get(pbfold.AccountKey{ID: r.Value.Account})
	if err != nil {
		return err
	}

	return tx.Account.Put(&pb.Account{Id: r.Value.Account, Cents: account.GetCents() + r.Value.Cents})
}

// openEdge keeps a journal that does not expire.
func openEdge(ctx context.Context, nc *nats.Conn, dir string, opts ...fold.Option) *fold.DB[pbfold.EdgeTables] {
	opts = append(opts, noBallast, fold.Journal(100*365*24*time.Hour, 64<<20))
	return must(fold.Open(ctx, nc, dir, pbfold.Edge, opts...))
}

func noBallast(c *fold.Config) { c.Store.BallastBytes = -1 }

func must[T any](v T, err error) T {
	check(err)
	return v
}

func check(err error) {
	if err != nil {
		panic(err)
	}
}
