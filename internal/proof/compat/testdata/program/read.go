package program

import (
	"context"
	"fmt"
	"io"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/nats-io/nats.go"
	"google.golang.org/protobuf/proto"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/client"
	"github.com/typedfold/fold/internal/proof/compat/testdata/program/pb"
	"github.com/typedfold/fold/internal/proof/compat/testdata/program/pb/pbfold"
	"github.com/typedfold/fold/runtime/artifact"
	"github.com/typedfold/fold/runtime/store"
	"github.com/typedfold/fold/runtime/store/pebblestore"
)

// Read opens what Write has left in dir, with opt, and returns a report of all that it finds.
// It ends with a write to each store.
func Read(ctx context.Context, nc *nats.Conn, nova *client.Client, dir string, opt fold.Option) string {
	var out strings.Builder
	tokens := strings.Fields(string(must(os.ReadFile(filepath.Join(dir, "tokens.txt")))))

	fmt.Fprintln(&out, "== artifact")
	imported := filepath.Join(dir, "imported")
	importing := artifact.Options{Kinds: []store.Kind{pebblestore.Kind()}, Bucket: "edge"}
	must(artifact.Import(ctx, filepath.Join(dir, "artifact"), imported, importing))
	db := openEdge(ctx, nc, imported, opt)
	readEdge(ctx, &out, db, tokens)
	check(db.Close())

	fmt.Fprintln(&out, "== store")
	db = openEdge(ctx, nc, filepath.Join(dir, "edge"), opt)
	readEdge(ctx, &out, db, tokens)

	fmt.Fprintln(&out, "== after a write")
	must(db.Tables.Rule.Put(ctx, &pb.Rule{Host: "shop.example.com", Path: "/api/", Service: "new"}))
	list(&out, "by_client", db.Tables.Rule.MatchByClient(ctx, netip.MustParseAddr("10.1.2.3")))
	readJournal(ctx, &out, db.Tables)
	check(db.Close())

	fmt.Fprintln(&out, "== projection")
	readLedger(ctx, &out, nova, filepath.Join(dir, "bank"), opt)

	return out.String()
}

func readEdge(ctx context.Context, out io.Writer, db *fold.DB[pbfold.EdgeTables], tokens []string) {
	check(db.Sync(ctx))
	readStatus(ctx, out, db.Node)

	rules := db.Tables.Rule
	for row, err := range rules.List(ctx, pbfold.RuleAll()) {
		check(err)
		rule, _, err := rules.Get(ctx, row.Key)
		check(err)
		fmt.Fprintf(out, "%v@%d: %s %v %q\n", row.Key, row.Rev.Seq(), rule.Service, rule.Allowed, rule.Password)
	}
	list(out, "by_url", rules.MatchByURL(ctx, "SHOP.example.com:443", "/api/login"))
	list(out, "by_url", rules.MatchByURL(ctx, "xn--bcher-kva.example", "/a/b"))
	list(out, "by_host", rules.MatchByHost(ctx, "www.example.com"))
	list(out, "by_client", rules.MatchByClient(ctx, netip.MustParseAddr("10.1.2.3")))
	list(out, "by_client", rules.MatchByClient(ctx, netip.MustParseAddr("2001:db8::1")))

	jobs := db.Tables.Job
	fmt.Fprintln(out, "jobs:", must(jobs.Count(ctx, pbfold.JobAll())))
	list(out, "all", jobs.List(ctx, pbfold.JobAll()))
	list(out, "by_owner", jobs.ListByOwner(ctx, "owner1"))
	list(out, "by_owner", jobs.ListByOwner(ctx, longOwner))
	list(out, "by_label", jobs.ListByLabel(ctx, "env", "e1"))
	list(out, "by_queue", jobs.ListByQueue(ctx, "q1"))
	list(out, "by_priority", jobs.ListByPriority(ctx))

	for _, token := range []string{"a1", "b2", "b11"} {
		row, found, err := jobs.GetByToken(ctx, []byte(token))
		check(err)
		fmt.Fprintln(out, "by_token:", token, found, row.Value.GetId(), "stale:", row.Stale != nil)
	}

	for i, paged := range pagedLists(ctx, jobs) {
		list(out, "second page", paged(fold.Page(tokens[i], new(string))))
	}

	check(must(db.VerifyIndexes(ctx)).Err())
}

type jobRows = fold.Rows[pbfold.JobKey, *pb.Job]

// pagedLists returns the listings whose page tokens are stored.
func pagedLists(ctx context.Context, jobs pbfold.JobReadWriter) []func(page fold.ReadOption) jobRows {
	limit := fold.Limit(2)

	return []func(fold.ReadOption) jobRows{
		func(page fold.ReadOption) jobRows { return jobs.List(ctx, pbfold.JobByTenant("t1"), limit, page) },
		func(page fold.ReadOption) jobRows { return jobs.ListByQueue(ctx, "q1", limit, fold.Reverse(), page) },
	}
}

func readJournal(ctx context.Context, out io.Writer, tables pbfold.EdgeTables) {
	for c, err := range tables.Rule.Log(ctx, pbfold.RuleAll(), time.Time{}) {
		check(err)
		fmt.Fprintf(out, "journal: %v %v@%d by %q: %q to %q\n",
			c.Op, c.Key, c.Revision, c.Author, c.Old.GetService(), c.New.GetService())
	}

	for c, err := range tables.Job.Log(ctx, pbfold.JobAll(), time.Time{}) {
		check(err)
		fmt.Fprintf(out, "journal: %v %v@%d by %q: %.8q to %.8q, rejected: %t\n",
			c.Op, c.Key, c.Revision, c.Author, c.Old.GetOwner(), c.New.GetOwner(), c.Rejected)
	}
}

func readLedger(ctx context.Context, out io.Writer, nova *client.Client, dir string, opt fold.Option) {
	stream := pbfold.NewBankStream(nova, ledger)
	bank := must(fold.OpenProjection(ctx, stream, dir, pbfold.ProjectBank, applyEntry, noBallast, opt))
	check(bank.Sync(ctx))
	readStatus(ctx, out, bank.Node)

	must(stream.Append(ctx, &pb.Entry{Account: 0, Cents: -100}))
	check(bank.Sync(ctx))

	for row, err := range bank.Tables.Account.ListByCents(ctx) {
		check(err)
		fmt.Fprintln(out, "by_cents:", row.Key, row.Value.Cents)
	}
	check(bank.Close())
}

// readStatus shows whether the node has gone on from its store. One that has loaded its rows again has updates.
func readStatus(ctx context.Context, out io.Writer, n *fold.Node) {
	s := n.Status()
	fmt.Fprintf(out, "resumed: %t, applied: %d, updates: %d\n", s.Resumed, s.Applied, s.Updates)

	for r, err := range n.Rejected(ctx) {
		check(err)
		fmt.Fprintf(out, "rejected: %s@%d\n", r.Key, r.Revision)
	}
}

func list[K fold.Key, V proto.Message](out io.Writer, name string, rows fold.Rows[K, V]) {
	fmt.Fprint(out, name, ":")
	for row, err := range rows {
		check(err)
		fmt.Fprintf(out, " %v@%d", row.Key, row.Rev.Seq())
	}
	fmt.Fprintln(out)
}
