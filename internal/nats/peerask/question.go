package peerask

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/typedfold/fold/internal/nats/natsperm"
	"github.com/typedfold/fold/internal/sys/backoff"
)

// This file sends questions to other nodes, and answers of any size.

const (
	// An answer is sent in parts, since one value may be as large as a message. SenderHeader tells the parts of
	// several answers apart. PartHeader counts from 0. The last part has LastHeader.
	SenderHeader, PartHeader, LastHeader = "Fold-Sender", "Fold-Part", "Fold-Last"
	partBytes                            = 32 << 10
)

// SendAnswer sends an answer to the sender of a question.
func SendAnswer(nc *nats.Conn, subject string, text []byte) {
	sender := rand.Text()
	parts := slices.Collect(slices.Chunk(text, int(min(partBytes, max(nc.MaxPayload()/2, 1)))))
	for i, part := range parts {
		header := nats.Header{SenderHeader: {sender}, PartHeader: {strconv.Itoa(i)}}
		if i == len(parts)-1 {
			header.Set(LastHeader, "true")
		}
		if nc.PublishMsg(&nats.Msg{Subject: subject, Header: header, Data: part}) != nil {
			return // the asker gives up
		}
	}
}

// Question is a message to some of a bucket's nodes.
type Question struct {
	Conn            *nats.Conn
	Bucket, Subject string
	Header          nats.Header
	Text            []byte
	// ReplyTo begins the subject for the answers. By default it is natsperm.ExportReply.
	ReplyTo string
	// Patience is as for Request. Window, if not 0, ends the wait that long after the first answer.
	Patience, Window time.Duration
	// Resends is how often the question is repeated while nobody has answered, so that it reaches another member of a
	// queue group than a silent one.
	Resends int
}

const resendEvery = 150 * time.Millisecond

var errPartLost = errors.New("a part of the answer was lost")

// Ask passes each node's answer to take, until that returns true. It returns Answered if there was any.
func (q Question) Ask(ctx context.Context, take func(text []byte) (last bool)) (Ending, error) {
	asking, endWindow := context.WithCancel(ctx)
	defer endWindow()

	var lost error
	began, came := time.Now(), false
	parts := map[string][][]byte{} // by sender
	reply := cmp.Or(q.ReplyTo, natsperm.ExportReply(q.Bucket)) + rand.Text()
	msg := &nats.Msg{Subject: q.Subject, Reply: reply, Header: q.Header, Data: q.Text}
	resending, endResends := context.WithCancel(asking)
	defer endResends()
	if q.Resends > 0 {
		go q.resend(resending, reply)
	}
	end, err := Request(asking, q.Conn, msg, q.Patience, func(m *nats.Msg) bool {
		endResends()
		sender, number := m.Header.Get(SenderHeader), m.Header.Get(PartHeader)
		if sender != "" && number != strconv.Itoa(len(parts[sender])) {
			lost = fmt.Errorf("%w: part %s follows %d others", errPartLost, number, len(parts[sender]))
			return true
		}
		parts[sender] = append(parts[sender], m.Data)
		if sender == "" || m.Header.Get(LastHeader) == "" {
			return false
		}

		if !came && q.Window > 0 { // a distant peer takes about as long again as a near one
			time.AfterFunc(q.Window+time.Since(began), endWindow)
		}
		came = true
		text := slices.Concat(parts[sender]...)
		delete(parts, sender)
		return take(text)
	})
	switch {
	case lost != nil:
		return Silence, lost
	case came && ctx.Err() == nil:
		return Answered, nil
	}
	return end, err
}

func (q Question) resend(ctx context.Context, reply string) {
	for i := 0; i < q.Resends && backoff.Sleep(ctx, resendEvery) == nil; i++ {
		// The first copy reports a connection that fails.
		_ = q.Conn.PublishMsg(&nats.Msg{Subject: q.Subject, Reply: reply, Header: q.Header, Data: q.Text})
	}
}

// The question for the nodes that hold rows which a bucket lacks has LogHeader, with the creation time of the asker's
// bucket. KeepsEvicted is the reply of a node that follows that bucket, and keeps rows which it has evicted.
const LogHeader, KeepsEvicted = "Fold-Log", "kept"

// ForHolders returns that question. domain is the bucket's JetStream domain. log is 0 if the bucket is missing.
func ForHolders(bucket, domain string, log int64) *nats.Msg {
	msg := &nats.Msg{
		Subject: natsperm.SurvivorAsk(bucket), Reply: natsperm.SurvivorReply(bucket) + rand.Text(),
		Header: nats.Header{}, Data: []byte(domain),
	}
	if log != 0 {
		msg.Header.Set(LogHeader, fmt.Sprint(log))
	}
	return msg
}
