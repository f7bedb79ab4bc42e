package main

import (
	"context"
	_ "embed"
	"fmt"
	"html/template"
	"net/http"
	"net/http/httputil"
	"net/url"
	"slices"

	"github.com/typedfold/fold/examples/quickstart/streamdemo"
)

//go:embed page.html
var pageHTML string

type pageData struct {
	tally
	Accounts, Kills uint64
	Deposited       int64
	Nodes           []nodeData
}

type nodeData struct {
	*process
	books
	Up, Balanced    bool
	Lowest, Highest int64
}

// page serves the overview, and each node's own routes under its name, since its port changes with every start.
func (d *demo) page() http.Handler {
	mux := streamdemo.Page("Ledger", pageHTML, template.FuncMap{"money": money}, d.pageData)
	for _, p := range d.processes {
		mux.Handle("GET /"+p.Name+"/", http.StripPrefix("/"+p.Name, &httputil.ReverseProxy{
			Rewrite: func(r *httputil.ProxyRequest) {
				target, _ := url.Parse(p.url.Load().(string))
				r.SetURL(target)
			},
			ErrorHandler: func(w http.ResponseWriter, _ *http.Request, _ error) {
				http.Error(w, p.Name+" is restarting", http.StatusBadGateway)
			},
		}))
	}
	return mux
}

func (d *demo) pageData(ctx context.Context) any {
	d.mu.Lock()
	data := pageData{tally: d.tally, Accounts: uint64(d.accounts), Deposited: int64(d.accounts) * opening}
	d.mu.Unlock()
	for _, p := range d.processes {
		b, err := p.books(ctx)
		n := nodeData{process: p, books: b, Up: err == nil && len(b.Balances) > 0, Balanced: d.balanced(b)}
		if n.Up {
			n.Lowest, n.Highest = slices.Min(b.Balances), slices.Max(b.Balances)
		}
		data.Nodes, data.Kills = append(data.Nodes, n), data.Kills+p.Kills.Load()
	}
	return data
}

func money(cents int64) string {
	if cents < 0 {
		return "-" + money(-cents)
	}
	return fmt.Sprintf("$%s.%02d", streamdemo.Count(uint64(cents/100)), cents%100)
}
