package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"os"
	"time"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/client"
	ledgerv1 "github.com/typedfold/fold/examples/ledger/gen/ledger/v1"
	"github.com/typedfold/fold/examples/ledger/gen/ledger/v1/ledgerv1fold"
)

const address = "nova://bank/ledger"

// runNode projects the ledger into dir, prints its URL and serves until its standard input ends.
func runNode(ctx context.Context, server, dir string) (err error) {
	c, err := client.New(server)
	if err != nil {
		return err
	}
	log := slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelWarn}))
	ledger, err := fold.OpenProjection(ctx, ledgerv1fold.NewLedgerStream(c, address), dir, ledgerv1fold.ProjectLedger, apply,
		fold.Version(version), fold.Logger(log))
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, ledger.Close()) }()

	p, mux := ledger.Tables, http.NewServeMux()
	mux.Handle("/", ledger.Handler())
	mux.HandleFunc("POST /transfers", func(w http.ResponseWriter, r *http.Request) { serveTransfer(w, r, p) })
	mux.HandleFunc("GET /books", func(w http.ResponseWriter, r *http.Request) {
		if b, err := booksOf(r.Context(), p); err != nil {
			http.Error(w, err.Error(), http.StatusServiceUnavailable)
		} else {
			_ = json.NewEncoder(w).Encode(b)
		}
	})
	url, stop, err := serve("127.0.0.1:0", mux)
	if err != nil {
		return err
	}
	defer stop()
	fmt.Println(url)
	_, err = io.Copy(io.Discard, os.Stdin)
	return err
}

func serveTransfer(w http.ResponseWriter, r *http.Request, p *ledgerv1fold.LedgerProjection) {
	t := new(ledgerv1.Transfer)
	if err := json.NewDecoder(io.LimitReader(r.Body, 1024)).Decode(t); err != nil || t.Id == "" || len(t.Id) > 64 || t.Cents <= 0 {
		http.Error(w, `send JSON such as {"id": "rent-may", "from": 1, "to": 2, "cents": 500}`, http.StatusBadRequest)
		return
	}
	switch err := transfer(r.Context(), p, t); {
	case errors.Is(err, errDeclined):
		http.Error(w, err.Error(), http.StatusConflict)
	case err != nil:
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
	}
}

func serve(addr string, h http.Handler) (url string, stop func(), err error) {
	l, err := net.Listen("tcp", addr)
	if err != nil {
		return "", nil, err
	}
	s := &http.Server{Handler: http.NewCrossOriginProtection().Handler(h), ReadHeaderTimeout: time.Minute}
	go func() { _ = s.Serve(l) }() // until stop
	return "http://" + l.Addr().String(), func() { _ = s.Close() }, nil
}
