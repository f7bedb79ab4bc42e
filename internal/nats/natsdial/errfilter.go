package natsdial

import (
	"bufio"
	"bytes"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/nats-io/nats.go"
)

// dropPause is the least time between two reconnects after an -ERR. A reconnect repeats a subscription that caused one.
const dropPause = time.Second

// errFilter removes each -ERR for which nats.go would close the connection for good, and passes it to the error handler.
// If the server then closes the socket, nats.go reconnects.
type errFilter struct {
	in   *bufio.Reader
	link *link
	// between reports whether the parser of nats.go is between two operations, and so not inside a payload.
	between func() bool
	line    []byte // the rest of an -ERR that is passed on
	removed error  // the last thing that the server sent, if that was removed
}

func (f *errFilter) Read(p []byte) (int, error) {
	for len(f.line) == 0 {
		if _, err := f.in.Peek(1); err != nil {
			return 0, f.ended(err)
		}
		f.removed = nil
		data, _ := f.in.Peek(min(len(p), f.in.Buffered()))
		if !bytes.HasPrefix(data, []byte("-")) || !f.between() {
			if i := bytes.Index(data, []byte("\n-")); i >= 0 {
				data = data[:i+1]
			}
			return f.in.Discard(copy(p, data))
		}
		line, err := f.in.ReadSlice('\n')
		if err != nil {
			return 0, err
		}
		if text := strings.Trim(strings.TrimPrefix(string(line), "-ERR"), " '\r\n"); survived(text) {
			f.line = line
		} else {
			f.removed = errors.New("nats: " + text)
			go report(f.link.nc.Load(), f.removed)
		}
	}
	n := copy(p, f.line)
	f.line = f.line[n:]
	return n, nil
}

// ended returns the reason for a disconnect.
func (f *errFilter) ended(err error) error {
	if f.removed == nil {
		return err
	}
	time.Sleep(time.Until(f.link.dropped.Add(dropPause)))
	f.link.dropped = time.Now()
	return fmt.Errorf("%w: %w", f.removed, err)
}

func report(nc *nats.Conn, err error) {
	if handle := nc.ErrorHandler(); handle != nil {
		handle(nc, nil, err)
	}
}

// survived reports whether nats.go keeps the connection after an -ERR with this text.
func survived(text string) bool {
	text = strings.ToLower(text)
	whole := []string{nats.STALE_CONNECTION, nats.MAX_CONNECTIONS_ERR, nats.MAX_ACCOUNT_CONNECTIONS_ERR}
	prefixes := []string{
		nats.PERMISSIONS_ERR, nats.MAX_SUBSCRIPTIONS_ERR, nats.AUTHORIZATION_ERR,
		nats.AUTHENTICATION_EXPIRED_ERR, nats.AUTHENTICATION_REVOKED_ERR, nats.ACCOUNT_AUTHENTICATION_EXPIRED_ERR,
	}
	return slices.Contains(whole, text) || slices.ContainsFunc(prefixes, func(p string) bool { return strings.HasPrefix(text, p) })
}

var errNoFilter = errors.New("with nats.go " + nats.Version + ", a server's -ERR may close this connection for good; use the version in fold's go.mod")

// filterErrors puts an errFilter before the parser of nc. Call it from the read loop, or before that begins.
//
// nats.go has no hook above TLS and WebSocket, so this uses its private fields. If they have changed, it reports that.
func filterErrors(nc *nats.Conn, s *socket) {
	conn := reflect.ValueOf(nc)
	reader := field(conn, "br")
	source, buffer := pointer[io.Reader](field(reader, "r")), pointer[[]byte](field(reader, "buf"))
	from, to := pointer[int](field(reader, "off")), pointer[int](field(reader, "n"))
	written := pointer[net.Conn](field(field(conn, "bw"), "conn"))
	if source == nil || buffer == nil || from == nil || to == nil || written == nil {
		go report(nc, errNoFilter)
		return
	}
	if !nc.Opts.AllowReconnect {
		return
	}
	own := *written
	if secure, ok := own.(*tls.Conn); ok {
		own = secure.NetConn()
	}
	if own != s { // s belongs to a connection that was made from a copy of nc.Opts
		return
	}
	s.own = true
	in := *source
	if *from >= 0 { // these bytes arrived with the end of the handshake
		in = io.MultiReader(bytes.NewReader(bytes.Clone((*buffer)[*from:*to])), in)
		*from = -1
	}
	*source = &errFilter{in: bufio.NewReaderSize(patient{in}, len(*buffer)), link: s.link, between: func() bool {
		state := pointer[int](field(field(conn, "ps"), "state"))
		return state != nil && *state == nats.OP_START
	}}
}

// patient repeats an empty read, which a WebSocket returns for a control frame. bufio allows only 100 in a row.
type patient struct{ io.Reader }

func (r patient) Read(p []byte) (n int, err error) {
	for n == 0 && err == nil {
		n, err = r.Reader.Read(p)
	}
	return n, err
}

// field returns a field of the struct that v points to, or the zero Value.
func field(v reflect.Value, name string) reflect.Value {
	if v.Kind() != reflect.Pointer || v.Elem().Kind() != reflect.Struct {
		return reflect.Value{}
	}
	return v.Elem().FieldByName(name)
}

// pointer returns the address of a field, or nil unless it exists and has the type T.
func pointer[T any](v reflect.Value) *T {
	if !v.IsValid() || v.Type() != reflect.TypeFor[T]() {
		return nil
	}
	return (*T)(v.Addr().UnsafePointer())
}
