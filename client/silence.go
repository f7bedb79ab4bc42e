package client

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"time"

	"github.com/typedfold/fold/internal/nova"
)

// maxSilence is how long a following read waits for a byte. Heartbeats come every two seconds, and a server takes five to
// replace a lost consumer.
const maxSilence = 9 * time.Second

var errSilent = fmt.Errorf("no record or heartbeat for %v: the nova server, or NATS behind it, does not respond", maxSilence)

// silenceKey is the context key of a following read's context.CancelCauseFunc.
type silenceKey struct{}

// follow sends the request of a following read, and cancels it when it is silent. Older servers send no heartbeats, so only
// their first response is timed.
func (c singleAttempt) follow(q *http.Request, cancel context.CancelCauseFunc) (*http.Response, error) {
	timer := time.AfterFunc(maxSilence, func() {
		cancel(errSilent)
		if own, ok := c.HTTPClient.(*http.Client); ok && c.own {
			own.CloseIdleConnections() // they take the same path, and each would cost a timeout
		}
	})
	defer timer.Stop()
	r, err := c.HTTPClient.Do(q)
	if err == nil && r.Header.Get(nova.HeartbeatsHeader) != "" {
		r.Body = timedBody{r.Body, timer}
	}
	return r, err
}

// timedBody runs its timer only during a Read, so the time that the caller takes for a record does not count.
type timedBody struct {
	io.ReadCloser
	timer *time.Timer
}

func (b timedBody) Read(p []byte) (int, error) {
	b.timer.Reset(maxSilence)
	defer b.timer.Stop()
	return b.ReadCloser.Read(p)
}
