// Package streamdemo has what the demos of streams need: a nova server to try them on, and a page to watch them.
package streamdemo

import (
	"context"
	"html/template"
	"net/http"

	"github.com/typedfold/fold/internal/sys/statuspage"
	"github.com/typedfold/fold/internal/testkit/novatest"
)

// Start runs a nova server and its NATS server in this process, on free ports of the loopback.
// stop ends both, and removes their data.
func Start(ctx context.Context) (url string, stop func() error, err error) {
	return novatest.Start(ctx)
}

// Page serves a page at / that refreshes itself from /events. body is an html/template for the result of data.
// Besides funcs it can call count, which is [Count].
func Page(title, body string, funcs template.FuncMap, data func(context.Context) any) *http.ServeMux {
	page, mux := statuspage.New(title, body, funcs), http.NewServeMux()
	mux.HandleFunc("GET /{$}", func(w http.ResponseWriter, r *http.Request) {
		page.Serve(w, data(r.Context()))
	})
	mux.HandleFunc("GET /events", func(w http.ResponseWriter, r *http.Request) {
		page.ServeEvent(w, data(r.Context()))
	})
	return mux
}

// Count formats a number, as in "12,345".
func Count(n uint64) string { return statuspage.Count(n) }
