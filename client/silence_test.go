package client

import (
	"context"
	"encoding/binary"
	"errors"
	"io"
	"net/http"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"

	novav1 "github.com/typedfold/fold/gen/go/nova/v1"
	"github.com/typedfold/fold/internal/nova"
)

// trickle answers a read with one record, a byte every five seconds, and is silent afterwards.
type trickle struct{ heartbeats bool }

func (s trickle) Do(q *http.Request) (*http.Response, error) {
	message, err := proto.Marshal(&novav1.ReadResponse{Records: []*novav1.SequencedRecord{{Timestamp: 7}}})
	body, out := io.Pipe()
	context.AfterFunc(q.Context(), func() { body.CloseWithError(q.Context().Err()) })
	go func() {
		for _, b := range append(binary.BigEndian.AppendUint32([]byte{0}, uint32(len(message))), message...) {
			select {
			case <-time.After(5 * time.Second):
				_, _ = out.Write([]byte{b})
			case <-q.Context().Done():
			}
		}
	}()
	header := http.Header{"Content-Type": {q.Header.Get("Content-Type")}}
	if s.heartbeats {
		header.Set(nova.HeartbeatsHeader, "true")
	}
	return &http.Response{StatusCode: http.StatusOK, Header: header, Body: body}, errors.Join(err, q.Body.Close())
}

// Neither a slow link nor a slow caller is silence, and a server that promises no heartbeats may be silent.
func TestFollowingReadTimesOnlySilence(t *testing.T) {
	for heartbeats, want := range map[bool]time.Duration{true: maxSilence, false: 0} {
		synctest.Test(t, func(t *testing.T) {
			c, err := New("http://127.0.0.1", WithHTTPClient(trickle{heartbeats}))
			if err != nil {
				t.Fatal(err)
			}
			ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
			defer cancel()
			var resumed time.Time
			var silence time.Duration
			o := ReadOptions{Follow: true, Retrying: func(err error, _ time.Duration) {
				silence = time.Since(resumed)
				if !errors.Is(err, ErrUnavailable) {
					t.Error(err)
				}
				cancel()
			}}
			for _, err := range c.Read(ctx, "nova://a/b", o) {
				if err == nil {
					time.Sleep(time.Minute)
					resumed = time.Now()
				}
			}
			if resumed.IsZero() || silence != want {
				t.Errorf("heartbeats %v: a record at %v, then a retry after %v", heartbeats, resumed, silence)
			}
		})
	}
}
