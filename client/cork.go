package client

import (
	"io"
	"sync/atomic"
)

// cork is set while another message will immediately follow the one that a session is writing. Without it, the transport
// would send a packet per message.
type cork struct{ atomic.Bool }

type corkKey struct{}

// coalesce wraps a session's request body so that one Read returns consecutive messages. The body must be a pipe that is
// closed when the writer stops, or Read could wait forever.
func (m *cork) coalesce(body io.ReadCloser) io.ReadCloser { return &coalescingBody{body, m} }

type coalescingBody struct {
	io.ReadCloser
	more *cork
}

func (j *coalescingBody) Read(b []byte) (n int, err error) {
	for n < len(b) && err == nil && (n == 0 || j.more.Load()) {
		var got int
		got, err = j.ReadCloser.Read(b[n:])
		n += got
	}
	return n, err
}
