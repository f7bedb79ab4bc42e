// Package unixsock listens on and dials private Unix sockets, at paths of any length.
package unixsock

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"syscall"

	"github.com/typedfold/fold/internal/sys/fileowner"
)

// maxPath is the longest socket address on macOS and the BSDs. Linux allows 107 bytes.
const maxPath = 103

// Listen creates a socket of mode 0600 at path. It replaces a socket that nothing listens on, but no other file. The caller
// must exclude other calls for the path, and remove the file when it is done.
func Listen(ctx context.Context, path string) (net.Listener, error) {
	if info, err := os.Lstat(path); err == nil && info.Mode().Type() != fs.ModeSocket {
		return nil, fmt.Errorf("%s exists and is not a socket", path)
	}
	if conn, err := Dial(ctx, path); err == nil {
		return nil, errors.Join(fmt.Errorf("%s: %w", path, syscall.EADDRINUSE), conn.Close())
	}
	// Binding in a private directory keeps others out until the mode is set, whatever the umask.
	dir, err := os.MkdirTemp(filepath.Dir(path), ".sock")
	if err != nil {
		return nil, fileowner.Explain(err)
	}
	defer func() { _ = os.RemoveAll(dir) }()
	const name = "/s"
	short, release, err := shorten(dir, maxPath-len(name))
	if err != nil {
		return nil, err
	}
	defer release()
	l, err := net.ListenUnix("unix", &net.UnixAddr{Net: "unix", Name: short + name})
	if err != nil {
		return nil, err
	}
	l.SetUnlinkOnClose(false)
	if err = os.Chmod(dir+name, 0o600); err == nil {
		err = os.Rename(dir+name, path)
	}
	if err != nil {
		return nil, errors.Join(err, l.Close())
	}
	fileowner.Inherit(path)
	return l, nil
}

// Dial connects to the socket at path.
func Dial(ctx context.Context, path string) (net.Conn, error) {
	short, release, err := shorten(path, maxPath)
	if err != nil {
		return nil, fileowner.Explain(err)
	}
	defer release()
	conn, err := new(net.Dialer).DialContext(ctx, "unix", short)
	if errors.Is(err, syscall.EACCES) {
		return nil, fileowner.Explain(&fs.PathError{Op: "connect to", Path: path, Err: syscall.EACCES})
	}
	return conn, err
}

// shorten returns path if it has at most limit bytes, and otherwise a short name for the file that is valid until release.
func shorten(path string, limit int) (short string, release func(), err error) {
	// A relative path that begins with @ would be an abstract address, which has no permissions.
	if path, err = filepath.Abs(path); err != nil || len(path) <= limit {
		return path, func() {}, err
	}
	return alias(path)
}
