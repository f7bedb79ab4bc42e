package node

import (
	"encoding/json"
	"net"
	"net/http"
	"os"
)

// serve starts the HTTP server through which the run looks at this node. It answers 503 until the node is up.
func (n *node) serve() (*http.Server, error) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return nil, err
	}
	mux := http.NewServeMux()
	route := func(path string, answer func(*http.Request) (any, error)) {
		mux.HandleFunc(path, func(w http.ResponseWriter, r *http.Request) {
			if !n.up.Load() {
				http.Error(w, "the node is not ready", http.StatusServiceUnavailable)
				return
			}
			body, err := answer(r)
			if err != nil {
				http.Error(w, err.Error(), http.StatusInternalServerError)
				return
			}
			_ = json.NewEncoder(w).Encode(body) // the run asks again
		})
	}
	route("/ready", func(*http.Request) (any, error) { return n.whenReady, nil })
	route("/look", func(*http.Request) (any, error) { return n.look(), nil })
	route("/state", func(r *http.Request) (any, error) { return n.state(r.Context()) })
	route("/sync", func(r *http.Request) (any, error) { return true, n.edge.Sync(r.Context()) })
	route("/leads", func(*http.Request) (any, error) { return n.leader.Load() != nil, nil })
	route("/has-name", func(*http.Request) (any, error) { return n.name.Load().lasts(), nil })
	route("/store-registry", func(r *http.Request) (any, error) { return true, n.storeRegistry(r.Context()) })
	route("/sync-registry", func(r *http.Request) (any, error) { return n.syncRegistry(r.Context()) })
	route("/stay", n.stay)
	route("/visit", n.visit)
	route("/order", n.orderIfLeader)
	route("/quiet", func(*http.Request) (any, error) {
		n.quiet.Store(true)
		return true, nil
	})
	server := &http.Server{Handler: mux}
	go func() { _ = server.Serve(listener) }() // it ends with Close
	return server, os.WriteFile(n.AddressFile, []byte(listener.Addr().String()+"\n"), 0o600)
}

// orderIfLeader writes one row if this node believes that it leads, and reports whether it does.
func (n *node) orderIfLeader(r *http.Request) (any, error) {
	l := n.leader.Load()
	if l == nil {
		return false, nil
	}
	return true, n.order(r.Context(), l.name, l.orders)
}
