package streamchaos

import (
	"bytes"
	"encoding/binary"
	"errors"
	"io"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/typedfold/fold/client"
)

// slowServer fails each request for a session after a second. It passes on the first message of each.
type slowServer struct{ first chan []byte }

func (s slowServer) RoundTrip(q *http.Request) (*http.Response, error) {
	defer q.Body.Close()

	var envelope [5]byte
	if _, err := io.ReadFull(q.Body, envelope[:]); err != nil {
		return nil, err
	}
	message := make([]byte, binary.BigEndian.Uint32(envelope[1:]))
	if _, err := io.ReadFull(q.Body, message); err != nil {
		return nil, err
	}
	s.first <- message

	time.Sleep(time.Second) // virtual time
	return nil, errors.New("the test ends the request")
}

// A fence can be replaced while its rejection is on the way. If the producer's probe counted as the session's last
// open, that rejection would seem to name a token from before the call.
func TestAProbeBesideASlowOpenIsNoOpen(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		began := time.Now()
		server := slowServer{first: make(chan []byte, 8)}
		s := new(session)
		tap := tapped{&http.Client{Transport: server}, s, func() time.Duration { return time.Since(began) }}
		c, err := client.New("http://127.0.0.1", client.WithHTTPClient(tap))
		if err != nil {
			t.Fatal(err)
		}

		if _, err := c.OpenStream(t.Context(), streamKinds[0].addr()); err == nil {
			t.Fatal("got a producer, want the server's failure")
		}
		time.Sleep(time.Minute)

		if n := len(server.first); n != 2 {
			t.Fatalf("the server got %d requests, want the open and the probe", n)
		}
		if open := <-server.first; !bytes.Contains(open, []byte(streamKinds[0].name)) {
			t.Errorf("the server got %q, want an open that names the stream", open)
		}
		if want := (span{0, time.Second}); len(s.opens) != 1 || s.opens[0] != want {
			t.Errorf("got the opens %v, want only %v", s.opens, want)
		}
	})
}

// lateRejection is a session whose rejection names "b", and arrives after "c" has replaced that.
func lateRejection() (*story, *session) {
	s := newStory()
	s.fence("a")
	in := s.opened(1)
	o := s.op(verbAppend, "a")
	o.session, o.records, o.installed = in, 1, "b"

	s.fence("b")
	in.opens = append(in.opens, span{from: s.tick()})
	s.fence("c")
	s.tick()
	s.refuse(o, fenced)
	return s, in
}

func TestARejectionIsJudgedFromTheLastOpen(t *testing.T) {
	s, in := lateRejection()
	if findings, _ := judgeStream(s.evidence); len(findings) > 0 {
		t.Errorf("for an open before the last fence: got %v, want no finding", findings)
	}

	in.opens = append(in.opens, span{from: s.now - time.Second})
	if findings, _ := judgeStream(s.evidence); len(findings) != 1 || findings[0].Rule != ruleFenced {
		t.Errorf("for an open after the last fence: got %v, want one finding of %q", findings, ruleFenced)
	}
}

func TestAHistoryHasWhatAFindingRestsOn(t *testing.T) {
	s, _ := lateRejection()
	s.append(nil, 1)

	history := string(s.history())
	for _, want := range []string{
		`append 7.2 in session 1 token "a", called 5s, fenced 12s: start 0, end 0, tail 0, installed "b"`,
		"session 1: open sent 3s, ended 4s",
		`position 2: fence 2 of "b"`,
		"position 4: record 0 of append 7.5",
	} {
		if !strings.Contains(history, want) {
			t.Errorf("got\n%swant a line with %s", history, want)
		}
	}
}
