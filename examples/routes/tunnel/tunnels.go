package main

import (
	"context"
	"crypto/sha256"
	"crypto/subtle"
	"encoding/hex"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httputil"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/yamux"
)

// tunnels is the router's end of the agents' connections. The zero value is ready.
//
// It checks tokens against the hashes that the hook gives it. The hook runs before the commit, so Get still shows the
// old hash for a moment. A check against Get would let an agent back in that the hook has just sent away.
type tunnels struct {
	mu    sync.RWMutex
	gates map[string]*gate // by host
}

// A gate has the tunnels that one token has opened. The host gets a new gate when its token changes.
type gate struct {
	hash string
	open []*tunnel // the newest is last
}

type tunnel struct {
	session *yamux.Session
	proxy   *proxy
}

// allowOnly sets the hash of a host's token, and closes the tunnels of the previous one. An empty hash admits nobody.
func (ts *tunnels) allowOnly(host, hash string) {
	// fold.Reject would keep the previous row, and so the token that this write was meant to revoke.
	if hash != "" && !isHash(hash) {
		slog.Warn("token_sha256 is not a SHA-256 in hex, so the route admits no agent", "host", host)
	}

	for _, t := range ts.replaceGate(host, strings.ToLower(hash)) {
		_ = t.session.Close() // this can be slow, so it runs outside the lock that requests need
	}
}

// replaceGate returns the tunnels that it has taken out of service.
func (ts *tunnels) replaceGate(host, hash string) (revoked []*tunnel) {
	ts.mu.Lock()
	defer ts.mu.Unlock()
	if old := ts.gates[host]; old != nil {
		if old.hash == hash {
			return nil // another field has changed, or the event is a repeat
		}
		revoked, old.open = old.open, nil
		delete(ts.gates, host)
	}
	if ts.gates == nil {
		ts.gates = map[string]*gate{}
	}
	if hash != "" {
		ts.gates[host] = &gate{hash: hash}
	}
	return revoked
}

const tokenAsHash = "the route's token_sha256 equals this token, but must be its SHA-256 in hex"

// admit checks an agent's token, and turns its connection into a tunnel. It returns when the tunnel has ended.
func (ts *tunnels) admit(w http.ResponseWriter, req *http.Request, host string) {
	ts.mu.RLock()
	g := ts.gates[host]
	ts.mu.RUnlock()
	token, ok := strings.CutPrefix(req.Header.Get("Authorization"), "Bearer ")
	if g != nil && subtle.ConstantTimeCompare([]byte(strings.ToLower(token)), []byte(g.hash)) == 1 {
		http.Error(w, tokenAsHash, http.StatusForbidden)
		return
	}
	if !ok || g == nil || subtle.ConstantTimeCompare([]byte(hashOf(token)), []byte(g.hash)) != 1 {
		http.Error(w, "wrong token for this host", http.StatusForbidden)
		return
	}

	conn, _, err := http.NewResponseController(w).Hijack()
	if err != nil {
		http.Error(w, "a tunnel needs HTTP/1.1", http.StatusHTTPVersionNotSupported)
		return
	}
	defer conn.Close()
	t, err := upgrade(conn)
	if err != nil || !ts.add(host, g, t) {
		return // the agent dials again
	}
	defer ts.remove(g, t)
	select {
	case <-t.session.CloseChan():
		_, reason := t.session.Accept() // a closed session returns what has ended it
		slog.Info("a tunnel has closed", "host", host, "reason", reason)
	case <-req.Context().Done():
	}
}

// add puts a tunnel into service, unless the token has changed since it was checked.
func (ts *tunnels) add(host string, g *gate, t *tunnel) bool {
	ts.mu.Lock()
	defer ts.mu.Unlock()
	if ts.gates[host] != g {
		return false
	}
	g.open = append(g.open, t)
	return true
}

func (ts *tunnels) remove(g *gate, t *tunnel) {
	ts.mu.Lock()
	defer ts.mu.Unlock()
	g.open = slices.DeleteFunc(g.open, func(other *tunnel) bool { return other == t })
}

// newest returns the last tunnel that was opened for a host, or nil. An older one may belong to an agent that has died.
func (ts *tunnels) newest(host string) *tunnel {
	ts.mu.RLock()
	defer ts.mu.RUnlock()
	if g := ts.gates[host]; g != nil && len(g.open) > 0 {
		return g.open[len(g.open)-1]
	}
	return nil
}

// forward sends a request to the host's agent.
func (ts *tunnels) forward(w http.ResponseWriter, req *http.Request, host string) {
	t := ts.newest(host)
	if t == nil {
		logFailure(req, "no agent is connected")
		http.Error(w, "no agent is connected", http.StatusServiceUnavailable)
		return
	}
	t.proxy.ServeHTTP(w, req)
}

const upgradeAnswer = "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: " + protocol + "\r\n\r\n"

// upgrade answers an agent. The tunnel's proxy opens a stream on conn where another proxy would dial.
func upgrade(conn net.Conn) (*tunnel, error) {
	if _, err := io.WriteString(conn, upgradeAnswer); err != nil {
		return nil, err
	}
	session, err := newSession(conn, yamux.Client)
	if err != nil {
		return nil, err
	}

	// SetXForwarded replaces the visitor's own X-Forwarded-For, which could be forged.
	dial := func(context.Context) (net.Conn, error) { return openStream(session) }
	return &tunnel{session, newProxy(dial, time.Minute, (*httputil.ProxyRequest).SetXForwarded)}, nil
}

func isHash(s string) bool {
	sum, err := hex.DecodeString(s)
	return err == nil && len(sum) == sha256.Size
}

func hashOf(token string) string { return fmt.Sprintf("%x", sha256.Sum256([]byte(token))) }
