package natsdial

import (
	"bytes"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"reflect"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/nats-io/nats.go"
)

// dropPause is the least time between two reconnects after an -ERR. A reconnect repeats a subscription that caused one.
const dropPause = time.Second

// maxErrorLine limits the bytes that wait for the end of an -ERR.
const maxErrorLine = 32 << 10

// errFilter removes each -ERR for which nats.go would close the connection for good, and passes it to the error handler.
// If the server then closes the socket, nats.go reconnects.
//
// A read without the text -ERR at the start of a line is searched once, and not copied.
type errFilter struct {
	in   io.Reader
	link *link
	// between reports whether the parser of nats.go is between two operations, and so not inside a payload.
	between func() bool
	held    []byte // read from in, and not yet passed on
	err     error  // from in; it is returned after held
	removed error  // the last thing that the server sent, if that was removed
}

func (f *errFilter) Read(p []byte) (int, error) {
	for {
		if n := f.release(p); n > 0 {
			f.removed = nil
			return n, nil
		}
		if f.err != nil {
			return 0, f.ended(f.err)
		}
		var n int
		n, f.err = f.in.Read(p)
		if n > 0 && len(f.held) == 0 && !f.atError(p) && nextError(p[:n]) == n {
			f.removed = nil
			return n, nil
		}
		f.held = append(f.held, p[:n]...)
	}
}

// release moves held bytes to p, up to the next possible -ERR. It returns 0 if it needs more input.
func (f *errFilter) release(p []byte) int {
	for f.atError(f.held) {
		line, rest, whole := bytes.Cut(f.held, []byte("\n"))
		if !whole && len(line) < maxErrorLine {
			return 0
		}
		text := strings.Trim(strings.TrimPrefix(string(line), "-ERR"), " '\r")
		if !whole || survived(text) {
			break
		}
		f.held, f.removed = rest, errors.New("nats: "+text)
		go report(f.link.nc.Load(), f.removed)
	}
	n := copy(p, f.held[:nextError(f.held)])
	f.held = f.held[n:]
	return n
}

// atError reports whether data, which the parser gets next, begins an -ERR.
func (f *errFilter) atError(data []byte) bool {
	return len(data) > 0 && data[0] == '-' && f.between()
}

// nextError returns the first position after 0 at which an -ERR may begin, or len(data).
func nextError(data []byte) int {
	const mark = "\r\n-ERR"
	if bytes.HasPrefix(data, []byte("\n-")) { // the mark may have begun in the last read
		return 1
	}
	if i := bytes.Index(data, []byte(mark)); i >= 0 {
		return i + 2
	}
	tail := max(0, len(data)-len(mark))
	if i := bytes.Index(data[tail:], []byte("\r\n-")); i >= 0 { // the mark may end in the next read
		return tail + i + 2
	}
	return len(data)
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
	private, found := privateFieldsOf(conn)
	if !found {
		go report(nc, errNoFilter)
		return
	}
	if !nc.Opts.AllowReconnect {
		return
	}
	own := *private.written
	if secure, ok := own.(*tls.Conn); ok {
		own = secure.NetConn()
	}
	if own != s { // s belongs to a connection that was made from a copy of nc.Opts
		return
	}
	// The parser exists only once the read loop runs, and lasts as long as the socket.
	state := sync.OnceValue(func() *int { return stateOf(private.parser) })
	between := func() bool { return state() != nil && *state() == nats.OP_START }
	filter := &errFilter{in: *private.source, link: s.link, between: between}
	if *private.from >= 0 { // these bytes arrived with the end of the handshake
		filter.held = bytes.Clone((*private.buffer)[*private.from:*private.to])
		*private.from = -1
	}
	*private.source = filter
}

// privateFields are the private fields of a nats.Conn that the filter needs.
type privateFields struct {
	source   *io.Reader
	buffer   *[]byte
	from, to *int
	written  *net.Conn
	parser   reflect.Value // a pointer that is nil until the read loop runs
}

// privateFieldsOf returns the fields of a pointer to a nats.Conn, and whether it has all of them.
func privateFieldsOf(conn reflect.Value) (_ privateFields, found bool) {
	reader := field(conn, "br")
	p := privateFields{
		source:  pointer[io.Reader](field(reader, "r")),
		buffer:  pointer[[]byte](field(reader, "buf")),
		from:    pointer[int](field(reader, "off")),
		to:      pointer[int](field(reader, "n")),
		written: pointer[net.Conn](field(field(conn, "bw"), "conn")),
		parser:  field(conn, "ps"),
	}
	hasReader := p.source != nil && p.buffer != nil && p.from != nil && p.to != nil
	hasParser := p.parser.Kind() == reflect.Pointer && stateOf(reflect.New(p.parser.Type().Elem())) != nil
	return p, hasReader && hasParser && p.written != nil
}

func stateOf(parser reflect.Value) *int { return pointer[int](field(parser, "state")) }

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
