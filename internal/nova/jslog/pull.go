package jslog

import (
	"context"
	"errors"
	"strings"
	"sync"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
	"github.com/nats-io/nuid"

	"github.com/typedfold/fold/internal/nats/jsapi"
	"github.com/typedfold/fold/internal/nats/natsperm"
	"github.com/typedfold/fold/internal/nats/pullbudget"
)

const (
	// aheadBytes and aheadMessages bound the frames that wait for a reader. Each request is for half of that.
	aheadBytes    = 8 << 20
	aheadMessages = 4096
	// aheadStatuses is further room for status messages. What does not fit is dropped, which the count of deliveries shows.
	aheadStatuses = 64

	// minPullBytes and maxPullBytes bound the size of a request. It starts at the reader's estimate, and is multiplied
	// by pullGrowth for each further request, so the third has the full size.
	minPullBytes = 64 << 10
	maxPullBytes = aheadBytes / 2
	pullGrowth   = 8
	// deliveryOverhead allows for the subjects and headers of a frame, which the server counts as well.
	deliveryOverhead = 512

	requestExpires = 30 * time.Second
	heartbeat      = 2 * time.Second
	// maxQuiet is how long a consumer may be silent before it is replaced.
	maxQuiet = 2*heartbeat + time.Second
	// inactive is how long the server keeps a consumer without requests.
	inactive = time.Minute
)

// newConsumer creates a consumer of frames. Each attempt has a new name, since the last may be assigned to a dead server.
func (l *Log) newConsumer(ctx context.Context, config jetstream.ConsumerConfig) (c jetstream.Consumer, err error) {
	config.FilterSubject, config.AckPolicy = l.record, jetstream.AckNonePolicy
	config.MemoryStorage, config.Replicas, config.InactiveThreshold = true, 1, inactive
	err = l.retry(ctx, func() error {
		config.Name = nuid.Next()
		err := l.once(ctx, func(ctx context.Context) (err error) {
			c, err = l.js.CreateConsumer(ctx, l.name, config)
			return err
		}, l.api("CONSUMER.CREATE", config.Name)+"."+l.record)
		if err != nil && !hadNoEffect(err) {
			l.deleteConsumer(config.Name)
		}
		return err
	})
	return c, err
}

// deleteConsumer does not wait for the answer. If the request is lost, the server removes the consumer once it is inactive.
func (l *Log) deleteConsumer(name string) {
	_ = l.nc.PublishRequest(l.api("CONSUMER.DELETE", name), l.nc.NewInbox(), nil)
}

// api returns the API subject of a request about a consumer.
func (l *Log) api(what, consumer string) string {
	return l.prefix + what + "." + l.name + "." + consumer
}

// inflow queues the messages of one consumer for its reader, and requests more while there is room.
type inflow struct {
	consumer string
	sub      *nats.Subscription
	puller   *pullbudget.Puller
	allowed  context.Context // ends when the server denies the requests or the subscription
	unwatch  func()
	in       chan *nats.Msg

	mu    sync.Mutex
	acks  jsapi.AckParser
	bytes int // of the payloads in the queue

	// Requests pause once the total number of frames reaches the quota.
	total, quota int64
	awaited      int64              // the total that the reader last waited for
	pullBytes    int                // the size of the next request
	after        func([]byte) int64 // see Estimate.After
	newest       []byte             // the last payload, if after is set
}

func (l *Log) newInflow(consumer string, maxRequestBytes int, e Estimate) (_ *inflow, err error) {
	c := pullbudget.Config{Subject: l.api("CONSUMER.MSG.NEXT", consumer), Inbox: l.nc.NewInbox(), Expires: requestExpires, Heartbeat: heartbeat}
	c.MaxRequestBytes = maxRequestBytes
	f := &inflow{consumer: consumer, puller: pullbudget.New(l.nc, c), in: make(chan *nats.Msg, aheadMessages+aheadStatuses)}

	f.quota = e.Frames
	f.after = e.After
	size := e.Bytes + min(e.Frames, aheadMessages)*deliveryOverhead
	f.pullBytes = int(min(max(size, minPullBytes), maxPullBytes))

	f.allowed, f.unwatch = natsperm.Watch(context.Background(), l.nc, c.Subject, c.Inbox+".*")
	if f.sub, err = l.nc.Subscribe(c.Inbox+".*", f.arrived); err != nil {
		f.close()
		return nil, err
	}
	f.took(0)
	return f, nil
}

// arrived is the subscription's callback.
func (f *inflow) arrived(m *nats.Msg) {
	f.mu.Lock()
	defer f.mu.Unlock()
	defer f.pullLocked()
	switch status := statusOf(m); {
	case status == "":
		d, _ := f.acks.Parse(m.Reply) // the reader reports a bad one
		f.puller.Delivered(m, d.Pending)
		f.count(m.Data)
	case f.puller.Status(m):
		f.pullBytes = min(pullGrowth*f.pullBytes, maxPullBytes)
		f.reviseQuota()
		return
	case status == jsapi.StatusHeartbeat && len(f.in) > 0:
		return
	}
	select {
	case f.in <- m:
		f.bytes += len(m.Data)
	default:
	}
}

// count notes the arrival of a frame.
func (f *inflow) count(payload []byte) {
	f.total++
	if f.after != nil {
		f.newest = payload
	}
	if f.total == f.quota {
		f.reviseQuota()
	}
}

// reviseQuota renews the estimate at the end of a request. The quota always covers a frame that the reader waits for.
func (f *inflow) reviseQuota() {
	if f.newest != nil {
		f.quota = max(f.total+f.after(f.newest), f.awaited)
	}
}

// took notes that the reader has taken a payload out of the queue.
func (f *inflow) took(bytes int) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.bytes -= bytes
	f.pullLocked()
}

// extend notes that the reader is about to wait, and doubles the quota if it is used up.
func (f *inflow) extend() {
	f.mu.Lock()
	defer f.mu.Unlock()

	if f.bytes > 0 {
		return
	}

	f.awaited = f.total + 1
	if f.total >= f.quota {
		f.quota = 2 * f.total
		f.pullLocked()
	}
}

func (f *inflow) pullLocked() {
	frames := int(min(f.quota-f.total, aheadMessages/2))
	if frames > 0 && len(f.in) <= aheadMessages/2 && f.bytes <= aheadBytes/2 {
		_ = f.puller.Pull(frames, f.pullBytes) // fails only with the connection, which the reader watches
	}
}

func (f *inflow) close() {
	_ = f.sub.Unsubscribe() // fails only with the connection
	f.puller.Close()
	f.unwatch()
}

// statusOf returns the code of a status message, and "" for a delivery.
func statusOf(m *nats.Msg) string {
	if len(m.Data) > 0 {
		return ""
	}
	return m.Header.Get("Status")
}

// pullRefused reports whether a status refuses a request for more than the consumer's MaxRequestMaxBytes.
func pullRefused(m *nats.Msg) bool {
	code, text := jsapi.Status(m)
	return code == jsapi.StatusConflict && strings.HasPrefix(text, "Exceeded MaxRequestMaxBytes")
}

// lost returns an error unless a status is a heartbeat that agrees with the count of deliveries.
func lost(m *nats.Msg, delivered uint64) error {
	if code, text := jsapi.Status(m); code != jsapi.StatusHeartbeat {
		return errors.New("status " + code + " " + text)
	}
	_, err := jsapi.Heartbeat(m, delivered)
	return err
}
