package foldvalidate_test

import (
	"errors"
	"fmt"
	"log"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/internal/testkit/sandbox"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/foldvalidate"
	validatetestv1 "github.com/typedfold/fold/runtime/foldvalidate/internal/validatetest/gen/validatetest/v1"
	"github.com/typedfold/fold/runtime/foldvalidate/internal/validatetest/gen/validatetest/v1/validatetestv1fold"
)

func ExampleNew() {
	ctx, nc, dir, stop := sandbox.Start("test")
	defer stop()
	validator, err := foldvalidate.New(&validatetestv1.Account{})
	if err != nil {
		log.Fatal(err)
	}
	db, err := fold.Open(ctx, nc, dir, accounts, func(c *fold.Config) { c.Validator = validator })
	if err != nil {
		log.Fatal(err)
	}
	defer db.Close()

	_, err = db.Tables.Account.Put(ctx, &validatetestv1.Account{Id: "ann", Age: 200, Parity: 1})
	isStored := errors.As(err, new(*fold.WrittenError))
	if rejection, ok := errors.AsType[*fold.Rejection](err); ok && !isStored {
		fmt.Println(rejection.Code, rejection.Field)
	}
	// Output:
	// VALIDATION age
}

type accountTables struct {
	Account *runtime.Writer[validatetestv1fold.AccountKey, *validatetestv1.Account]
}

// accounts replaces the generated schema, in which another table has a rule that does not compile.
var accounts = runtime.NewSchema("test", func(b *runtime.Binder) accountTables {
	runtime.BindTable(b, validatetestv1fold.AccountDesc)
	return accountTables{runtime.BindWriter(b, validatetestv1fold.AccountDesc)}
})
