// Package streamdemo has what the demos of streams need: a nova server to try them on, and a page to watch them.
package streamdemo

import (
	"context"
	"html/template"
	"io"
	"net/http"

	"maragu.dev/gomponents"

	"github.com/typedfold/fold/internal/sys/human"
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
	formats := template.FuncMap{"bytes": human.Bytes, "count": Count}
	parsed, err := template.New(title).Funcs(formats).Funcs(funcs).Parse(body)
	content := func(r *http.Request) gomponents.NodeFunc {
		return func(w io.Writer) error {
			if err != nil {
				return err
			}
			return parsed.Execute(w, data(r.Context()))
		}
	}
	mux := http.NewServeMux()
	mux.HandleFunc("GET /{$}", func(w http.ResponseWriter, r *http.Request) {
		statuspage.Serve(w, title, content(r))
	})
	mux.HandleFunc("GET /events", func(w http.ResponseWriter, r *http.Request) {
		statuspage.ServeEvent(w, content(r))
	})
	return mux
}

// Count formats a number, as in "12,345".
func Count(n uint64) string { return human.Count(n) }
