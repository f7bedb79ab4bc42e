package foldhttp

import (
	"context"
	"log/slog"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"time"

	"github.com/typedfold/fold/internal/store/layout"
	"github.com/typedfold/fold/internal/sys/disk"
	"github.com/typedfold/fold/internal/sys/unixsock"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/artifact"
)

// SocketPath returns the path of a store's socket: fold.sock in the store's directory, or for a store that is one file,
// its name with .sock appended. It is the same socket for every path that opens the store.
func SocketPath(store string) string {
	if file, err := disk.RealPath(filepath.Join(store, "fold.snap")); err == nil { // a logstore's directory
		store = file
	}
	if info, err := os.Stat(store); err == nil && info.IsDir() {
		return filepath.Join(store, layout.SocketFile)
	}
	if target, err := disk.RealPath(store); err == nil {
		store = target
	}
	return store + ".sock"
}

// socket exists only while its fold holds the store's lock, which keeps other processes from the path.
type socket struct {
	path     string
	listener net.Listener
	server   *http.Server
}

func (s *Server) openSocket(f *runtime.Fold) error {
	store := f.Status().Store.Path
	if _, err := os.Stat(store); os.IsNotExist(err) {
		return nil // a store in memory
	}
	path, err := filepath.Abs(SocketPath(store))
	if err != nil {
		return err
	}
	// A copy that a killed process left would keep the store's old files on the disk. The next copy tries again.
	_ = artifact.CleanStages(filepath.Dir(path))
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.sockets[f] != nil {
		return nil
	}
	if err := f.OnClose(func() { s.closeSocket(f) }); err != nil {
		return err
	}
	l, err := unixsock.Listen(context.Background(), path)
	if err != nil {
		return err
	}
	server := &http.Server{Handler: s.private(f), ReadHeaderTimeout: time.Minute, ErrorLog: slog.NewLogLogger(s.o.Logger.Handler(), slog.LevelWarn)}
	s.sockets[f] = &socket{path, l, server}
	go func() { _ = server.Serve(l) }() // until closeSocket
	return nil
}

// closeSocket cuts off requests in progress, since their snapshots would keep the store from closing.
func (s *Server) closeSocket(f *runtime.Fold) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if k := s.sockets[f]; k != nil {
		delete(s.sockets, f)
		_ = os.Remove(k.path) // the next start replaces a leftover
		_ = k.server.Close()
		_ = k.listener.Close() // in case Serve has not begun
	}
}
