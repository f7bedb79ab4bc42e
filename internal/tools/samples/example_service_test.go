package samples_test

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"errors"
	"fmt"
	"log"
	"testing"
	"testing/synctest"
	"time"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/foldtest"
	"github.com/typedfold/fold/internal/testkit"
	servicev1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/service/v1"
	"github.com/typedfold/fold/internal/testkit/foldtest/gen/service/v1/servicev1fold"
	"github.com/typedfold/fold/internal/testkit/sandbox"
	"github.com/typedfold/fold/runtime/natskv"
)

// This file has the service that the manual builds, from docs/guides/schema.md on.

type serviceDB = fold.DB[servicev1fold.ServiceTables]

var allowTTLs = fold.CreateBucket(fold.BucketConfig{MessageTTL: natskv.Required})

func signUp(ctx context.Context, db *serviceDB, id, email string) error {
	_, err := db.Tables.Account.Create(ctx, &servicev1.Account{Id: id, Email: email, Quota: 2})
	if errors.Is(err, fold.ErrDuplicate) {
		return errors.New("another account has this address")
	}
	return err // fold.ErrConflict if the ID exists
}

func issueToken(ctx context.Context, db *serviceDB, account, name string) (secret string, err error) {
	secret = rand.Text()
	hash := sha256.Sum256([]byte(secret))
	token := &servicev1.Token{Account: account, Name: name, Hash: hash[:]}
	_, err = db.With(fold.WithTTL(time.Hour)).Token.Create(ctx, token)
	return secret, err
}

func authenticate(ctx context.Context, db *serviceDB, secret string) (account string, ok bool, err error) {
	hash := sha256.Sum256([]byte(secret))
	row, ok, err := db.Tables.Token.GetByHash(ctx, hash[:])
	if err != nil || !ok {
		return "", false, err
	}
	if !row.Expires.IsZero() && time.Now().After(row.Expires) {
		return "", false, nil
	}
	return row.Key.Account, true, nil
}

func addDomain(ctx context.Context, db *serviceDB, domain *servicev1.Domain) error {
	return db.Transact(ctx, func(ctx context.Context, b *fold.Batch) error {
		account, exists, err := db.Tables.Account.GetIn(ctx, b, servicev1fold.AccountKey{ID: domain.Account})
		switch {
		case err != nil:
			return err
		case !exists || account.Closed:
			return errors.New("no such account")
		case account.DomainCount >= account.Quota:
			return errors.New("the quota is used up")
		}
		account.DomainCount++
		db.Tables.Account.PutIn(b, account)
		db.Tables.Domain.CreateIn(b, domain)
		return nil
	})
}

func holdTunnel(
	ctx context.Context, db *serviceDB, session *fold.Session, tunnel *servicev1.Tunnel, serve func(context.Context) error,
) error {
	held, release, err := db.With(session).Tunnel.Hold(ctx, tunnel)
	if err != nil {
		return err // fold.ErrTaken if the tunnel is open already
	}
	defer release()
	return serve(held) // must return when held ends
}

func bill(ctx context.Context, db *serviceDB, day string) error {
	errSkip := errors.New("nothing to bill")
	charge := func(account *servicev1.Account, exists bool) (*servicev1.Account, error) {
		if !exists || account.BilledOn >= day {
			return nil, errSkip
		}
		account.Owed += int64(account.DomainCount)
		account.BilledOn = day
		return account, nil
	}
	return db.Lock(ctx, "billing", 10*time.Second, func(ctx context.Context) error {
		for key, err := range db.Tables.Account.Keys(ctx, servicev1fold.AccountAll()) {
			if err == nil {
				_, err = db.Tables.Account.Mutate(ctx, key, charge)
			}
			if err != nil && !errors.Is(err, errSkip) {
				return err
			}
		}
		return nil
	})
}

func closeAccount(ctx context.Context, db *serviceDB, id string) error {
	key := servicev1fold.AccountKey{ID: id}
	_, err := db.Tables.Account.Mutate(ctx, key, func(account *servicev1.Account, exists bool) (*servicev1.Account, error) {
		if !exists {
			return nil, errors.New("no such account")
		}
		account.Closed = true
		return account, nil
	})
	return err
}

func removeClosedAccounts(ctx context.Context, db *serviceDB) error {
	remove := func(ctx context.Context, key servicev1fold.AccountKey, account *servicev1.Account) error {
		if !account.GetClosed() { // account is nil once the row is gone
			return nil
		}
		_, tokensErr := db.Tables.Token.DeleteAll(ctx, servicev1fold.TokenByAccount(key.ID), fold.Purge())
		_, domainsErr := db.Tables.Domain.DeleteAll(ctx, servicev1fold.DomainByAccount(key.ID), fold.Purge())
		_, tunnelsErr := db.Tables.Tunnel.DeleteAll(ctx, servicev1fold.TunnelByAccount(key.ID), fold.Purge())
		if err := errors.Join(tokensErr, domainsErr, tunnelsErr); err != nil {
			return err // Reconcile calls again
		}
		return db.Tables.Account.Delete(ctx, key, fold.Purge())
	}
	return db.Elect(ctx, "offboarding", 10*time.Second, func(ctx context.Context) error {
		return db.Tables.Account.Reconcile(ctx, remove)
	})
}

// The life of an account, on NATS.
func Example_service() {
	ctx, nc, dir, stop := sandbox.Start()
	defer stop()
	db, err := fold.Open(ctx, nc, dir, servicev1fold.Service, allowTTLs, fold.Resident(servicev1fold.DomainDesc))
	if err != nil {
		log.Fatal(err)
	}
	defer db.Close()

	fmt.Println("acme:", signUp(ctx, db, "acme", "ann@example.com"))
	fmt.Println("acme again:", errors.Is(signUp(ctx, db, "acme", "bob@example.com"), fold.ErrConflict))
	fmt.Println("globex:", signUp(ctx, db, "globex", "ANN@example.com"))
	fmt.Println("globex:", signUp(ctx, db, "globex", "bob@example.com"))
	secret := testkit.Value(issueToken(ctx, db, "acme", "ci"))
	fmt.Println(authenticate(ctx, db, secret))

	add := func(account, host string) error {
		return addDomain(ctx, db, &servicev1.Domain{Account: account, Host: host})
	}
	fmt.Println("first domain:", add("acme", "*.shop.example"))
	fmt.Println("again:", errors.Is(add("acme", "*.shop.example"), fold.ErrConflict))
	fmt.Println("for globex:", errors.Is(add("globex", "*.Shop.example"), fold.ErrDuplicate))
	fmt.Println("second domain:", add("acme", "api.shop.example"))
	fmt.Println("third domain:", add("acme", "blog.example"))

	for _, host := range []string{"API.shop.example:443", "a.b.shop.example", "shop.example"} {
		domain, ok := db.Tables.Domain.PeekByHost(host)
		fmt.Printf("%s: %q %t\n", host, domain.GetHost(), ok)
	}

	for _, day := range []string{"2030-01-01", "2030-01-01", "2030-01-02"} {
		testkit.Check(bill(ctx, db, day))
	}
	acme := servicev1fold.AccountKey{ID: "acme"}
	account, _, err := db.Tables.Account.Get(ctx, acme)
	fmt.Println("owed:", account.GetOwed(), err)

	session, err := db.StartSession(10*time.Second, nil)
	if err != nil {
		log.Fatal(err)
	}
	offboarding, resign := context.WithCancel(ctx)
	resigned := make(chan error)
	go func() { resigned <- removeClosedAccounts(offboarding, db) }()
	tunnel := &servicev1.Tunnel{Account: "acme", Host: "*.shop.example", Node: "edge-1"}
	testkit.Check(holdTunnel(ctx, db, session, tunnel, func(held context.Context) error {
		fmt.Println("a second tunnel:", errors.Is(holdTunnel(ctx, db, session, tunnel, nil), fold.ErrTaken))
		testkit.Check(closeAccount(ctx, db, "acme"))
		fmt.Println("after closing:", add("acme", "late.example"))
		<-held.Done()
		return ctx.Err()
	}))
	sandbox.Await(ctx, func() bool { return !testkit.Value(db.Tables.Account.Has(ctx, acme)) })
	resign()
	<-resigned

	_, isValid, err := authenticate(ctx, db, secret)
	fmt.Println("the token is valid:", isValid, err)
	fmt.Println(db.Tables.Domain.Count(ctx, servicev1fold.DomainAll()))
	// Output:
	// acme: <nil>
	// acme again: true
	// globex: another account has this address
	// globex: <nil>
	// acme true <nil>
	// first domain: <nil>
	// again: true
	// for globex: true
	// second domain: <nil>
	// third domain: the quota is used up
	// API.shop.example:443: "api.shop.example" true
	// a.b.shop.example: "*.shop.example" true
	// shop.example: "" false
	// owed: 4 <nil>
	// a second tunnel: true
	// after closing: no such account
	// the token is valid: false <nil>
	// 0 <nil>
}

func TestATokenExpires(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		db := foldtest.Open(t, servicev1fold.Service, allowTTLs)
		secret, err := issueToken(t.Context(), db, "acme", "ci")
		if err != nil {
			t.Fatal(err)
		}

		time.Sleep(time.Hour + time.Second)
		if _, ok, err := authenticate(t.Context(), db, secret); ok || err != nil {
			t.Fatalf("got %t, %v; want a refusal", ok, err)
		}
	})
}

func TestATokenExpiresOnANodeThatIsCutOff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		node := foldtest.Start(t, servicev1fold.Service, allowTTLs)
		secret := testkit.Value(issueToken(t.Context(), node.DB, "acme", "ci"))
		node.CutOff()

		time.Sleep(time.Hour + time.Second)
		if _, ok, err := authenticate(t.Context(), node.DB, secret); ok || err != nil {
			t.Fatalf("got %t, %v; want a refusal", ok, err)
		}
	})
}

func TestATunnelEndsWithItsProcess(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		bucket := foldtest.Shared()
		other := foldtest.Open(t, servicev1fold.Service, bucket)
		node := foldtest.Start(t, servicev1fold.Service, bucket)
		session, err := node.DB.StartSession(10*time.Second, nil)
		if err != nil {
			t.Fatal(err)
		}
		tunnel := &servicev1.Tunnel{Account: "acme", Host: "shop.example"}
		if _, _, err := node.DB.With(session).Tunnel.Hold(t.Context(), tunnel); err != nil {
			t.Fatal(err)
		}

		node.Crash()
		time.Sleep(time.Minute)
		if n, err := other.Tables.Tunnel.Count(t.Context(), servicev1fold.TunnelAll()); n != 0 || err != nil {
			t.Fatalf("got %d tunnels, %v; want none", n, err)
		}
	})
}
