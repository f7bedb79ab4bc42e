package main

import (
	"context"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	flagsv1 "github.com/typedfold/fold/examples/flags/internal/gen/flags/v1"
	"github.com/typedfold/fold/examples/flags/internal/gen/flags/v1/flagsv1fold"
	"github.com/typedfold/fold/foldtest"
)

const (
	on  = `{"enabled":true,"percent":100}`
	off = `{"enabled":false,"percent":0}`
)

func TestOnlyAMissingRowGivesTheDefault(t *testing.T) {
	db := foldtest.Open(t, flagsv1fold.Flags, nodeOptions("test")...)
	check := func(ctx context.Context, when, name, want string) {
		t.Helper()
		answer := httptest.NewRecorder()
		handler(db).ServeHTTP(answer, httptest.NewRequestWithContext(ctx, http.MethodGet, "/flags/"+name, nil))
		if got := strings.TrimSpace(answer.Body.String()); got != want {
			t.Errorf("%s, %s is %s, want %s", when, name, got, want)
		}
	}
	ctx, hangUp := context.WithCancel(t.Context())
	defer hangUp()
	check(ctx, "without a row", "checkout", on)
	check(ctx, "without a row or a default", "search", off)

	if _, err := db.Tables.Flag.Put(ctx, &flagsv1.Flag{Name: "checkout", Enabled: false}); err != nil {
		t.Fatal(err)
	}
	check(ctx, "once it is turned off", "checkout", off)
	hangUp()
	check(ctx, "after the client has hung up", "checkout", off)
}

func TestANewPodWaitsWhileAFlagIsRejected(t *testing.T) {
	db := foldtest.Open(t, flagsv1fold.Flags, nodeOptions("test")...)
	foldtest.PutRaw(t, db, "flag.checkout", []byte{0xff})
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	for _, name := range []string{"search", "checkout"} {
		if _, err := db.Tables.Flag.Put(t.Context(), &flagsv1.Flag{Name: name}); err != nil {
			t.Fatal(err)
		}
		if got, want := awaitFlags(ended, db, io.Discard) == nil, name == "checkout"; got != want {
			t.Errorf("after a valid %s, starting is %v, want %v", name, got, want)
		}
	}
}
