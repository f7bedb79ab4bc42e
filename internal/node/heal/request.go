package heal

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/typedfold/fold/internal/nats/natsperm"
	"github.com/typedfold/fold/internal/nats/peerask"
)

// This file sends questions to other nodes, and answers of any size.

// replyTimeout is how long a peer has to reply. The server replies at once if there is none.
const replyTimeout = 2 * time.Second

const (
	// An answer is sent in parts, since one value may be as large as a message. senderHeader tells the parts of
	// several answers apart. partHeader counts from 0, except in earlier releases. The last part has lastHeader.
	senderHeader, partHeader, lastHeader = "Fold-Sender", "Fold-Part", "Fold-Last"
	partBytes                            = 32 << 10
)

// sendAnswer sends an answer to the sender of a question.
func sendAnswer(nc *nats.Conn, subject string, text []byte) {
	sender := rand.Text()
	parts := slices.Collect(slices.Chunk(text, int(min(partBytes, max(nc.MaxPayload()/2, 1)))))
	for i, part := range parts {
		header := nats.Header{senderHeader: {sender}, partHeader: {strconv.Itoa(i)}}
		if i == len(parts)-1 {
			header.Set(lastHeader, "true")
		}
		if nc.PublishMsg(&nats.Msg{Subject: subject, Header: header, Data: part}) != nil {
			return // the asker gives up
		}
	}
}

// question is a message to some of a bucket's nodes.
type question struct {
	nc              *nats.Conn
	bucket, subject string
	header          nats.Header
	text            []byte
	// patience is as for request. window, if not 0, ends the wait that long after the first answer.
	patience, window time.Duration
}

var errPartLost = errors.New("a part of the answer was lost")

// ask passes each node's answer to take, until that returns true. It returns answered if there was any.
func (q question) ask(ctx context.Context, take func(text []byte) (last bool)) (peerask.Ending, error) {
	asking, endWindow := context.WithCancel(ctx)
	defer endWindow()

	var lost error
	began, came := time.Now(), false
	parts := map[string][][]byte{} // by sender
	msg := &nats.Msg{
		Subject: q.subject, Reply: natsperm.ExportReply(q.bucket) + rand.Text(), Header: q.header, Data: q.text,
	}
	end, err := peerask.Request(asking, q.nc, msg, q.patience, func(m *nats.Msg) bool {
		sender, number := m.Header.Get(senderHeader), m.Header.Get(partHeader)
		if number != "" && number != strconv.Itoa(len(parts[sender])) {
			lost = fmt.Errorf("%w: part %s follows %d others", errPartLost, number, len(parts[sender]))
			return true
		}
		parts[sender] = append(parts[sender], m.Data)
		if sender == "" || m.Header.Get(lastHeader) == "" {
			return false
		}

		if !came && q.window > 0 { // a distant peer takes about as long again as a near one
			time.AfterFunc(q.window+time.Since(began), endWindow)
		}
		came = true
		text := slices.Concat(parts[sender]...)
		delete(parts, sender)
		return take(text)
	})
	switch {
	case lost != nil:
		return peerask.Silence, lost
	case came && ctx.Err() == nil:
		return peerask.Answered, nil
	}
	return end, err
}

// isOutOfReach reports whether the user's role or account has no access to something.
func isOutOfReach(err error) bool {
	return errors.Is(err, nats.ErrPermissionViolation) || errors.Is(err, nats.ErrNoResponders)
}
