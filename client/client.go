// Package client appends to and reads from the streams of a nova server.
//
// A stream is a sequence of records, numbered from 0 without gaps. Its address is nova://namespace/stream.
//
//	c, err := client.New("http://127.0.0.1:4225")
//	...
//	_, err = c.Append(ctx, "nova://demo/events", client.Record{Body: []byte("hello")})
//	...
//	for record, err := range c.Read(ctx, "nova://demo/events", client.ReadOptions{}) {
//		...
//	}
//
// # Appending
//
// Create the stream with [Client.CreateStream]. [Client.Append] then appends one batch atomically and never retries. For
// throughput, [Client.OpenStream] returns a [Producer], which pipelines batches and resends them after a lost connection. A
// batch has 1 to 1,000 records and at most 1 MiB.
//
// # Concurrent writers
//
// [Client.AppendMatch] is optimistic: it succeeds only if the tail is the expected one, and otherwise returns a
// [*SequenceError].
//
// [Client.Fence] is pessimistic: it installs a token, and writers that do not present it get a [*FenceError]. Present a
// token with [Client.Presenting] or [WithFencingToken]. [Client.Campaign] elects the writer and installs its token.
// docs/streams/README.md explains when to use which.
//
// # Reading
//
// [Client.Read] starts at a sequence number, a time, or an offset from the tail. It can follow new records, and it resumes
// after a lost connection.
//
// # Errors
//
// A failed write may have happened if its error matches [ErrOutcomeUnknown] or has Resent set. After any other error
// nothing was written. Of those, [ErrUnavailable] is worth a retry.
//
// A write with an unknown outcome can still happen later, after a read and after its own retry. To store a record once,
// repeat [Client.AppendMatch] with the same number. docs/streams/README.md has the loop.
package client

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"time"

	"connectrpc.com/connect"

	novav1 "github.com/typedfold/fold/gen/go/nova/v1"
	"github.com/typedfold/fold/gen/go/nova/v1/novav1connect"
	"github.com/typedfold/fold/internal/nova"
)

// Tail is a position in a stream. At the end of a stream, SeqNum is the sequence number of the next record and Timestamp is
// the time of the last one, in Unix milliseconds.
type Tail struct {
	SeqNum    uint64
	Timestamp int64
}

// Header is a name-value pair of a record. Names must be UTF-8 and may repeat.
type Header struct {
	Name  string
	Value []byte
}

// Record is a record to append. Do not modify its bytes until the append has returned or its [Ticket] has a result.
type Record struct {
	Body    []byte
	Headers []Header
}

// Bodies returns a record without headers for each body.
func Bodies(bodies ...[]byte) []Record {
	records := make([]Record, len(bodies))
	for i, b := range bodies {
		records[i].Body = b
	}
	return records
}

// AppendResult is the position of an appended batch.
type AppendResult struct {
	// Start is the position of the first record. End.SeqNum is one past the last record.
	Start, End Tail
	// Tail is the committed tail, at or after End.
	Tail Tail
}

// Client is a client of a nova server. It is safe for concurrent use.
type Client struct {
	rpc       novav1connect.DataPlaneServiceClient
	reads     *reads
	elections novav1connect.ElectionServiceClient
	token     string // fencing token; see Presenting
	o         options
}

type options struct {
	http    connect.HTTPClient
	bearer  string
	tls     *tls.Config
	timeout time.Duration
}

// Option configures a [Client].
type Option func(*options)

// WithHTTPClient replaces the default HTTP client. Producers need one that supports HTTP/2.
// It must not repeat requests by itself.
func WithHTTPClient(c connect.HTTPClient) Option { return func(o *options) { o.http = c } }

// WithBearerToken sets the token that authenticates every call.
func WithBearerToken(token string) Option { return func(o *options) { o.bearer = token } }

// WithTLS sets the TLS configuration for an https target.
func WithTLS(c *tls.Config) Option { return func(o *options) { o.tls = c } }

// WithTimeout limits each call other than reads and a producer's appends; default 30 s. An earlier context deadline still
// applies.
func WithTimeout(d time.Duration) Option { return func(o *options) { o.timeout = d } }

// New returns a client of the server or load balancer at target, which is http://host:port or https://host:port. It connects
// on first use. Behind an HTTP/1.1 proxy, everything but [Client.OpenStream] works.
func New(target string, opts ...Option) (*Client, error) {
	u, err := url.Parse(target)
	if err != nil || u.Host == "" || u.Scheme != "http" && u.Scheme != "https" {
		return nil, fmt.Errorf("client: target %q is not http://host:port or https://host:port", target)
	}
	if strings.ContainsAny(target, "?#") {
		return nil, invalid(errors.New("client: the server's URL can't have a query or a fragment"))
	}
	var o options
	for _, opt := range opts {
		if opt != nil {
			opt(&o)
		}
	}
	if o.timeout < 0 {
		return nil, invalid(fmt.Errorf("client: negative timeout %v", o.timeout))
	}
	o.timeout = cmp.Or(o.timeout, 30*time.Second)
	own := o.http == nil
	if own {
		o.http = &http.Client{Transport: newTransport(o.tls)}
	}
	c := &Client{o: o}
	with := []connect.ClientOption{connect.WithInterceptors(bearer(o.bearer)),
		connect.WithCodec(codec{}), connect.WithAcceptCompression("gzip", nil, nil)} // gzip would dominate the CPU time
	c.rpc = novav1connect.NewDataPlaneServiceClient(singleAttempt{o.http, own}, target, with...)
	c.elections = novav1connect.NewElectionServiceClient(singleAttempt{o.http, own}, target, with...)
	c.reads = readsOf(singleAttempt{o.http, own}, target, with...)
	return c, nil
}

// readFrame is the maximum HTTP/2 frame size. With the default of 16 KiB, each frame costs the server a system call and the
// client another for the window update.
const readFrame = 512 << 10

// bearer is an interceptor that sets the Authorization header.
type bearer string

func (b bearer) WrapUnary(next connect.UnaryFunc) connect.UnaryFunc {
	return func(ctx context.Context, q connect.AnyRequest) (connect.AnyResponse, error) {
		if b != "" {
			q.Header().Set("Authorization", "Bearer "+string(b))
		}
		return next(ctx, q)
	}
}

func (b bearer) WrapStreamingClient(next connect.StreamingClientFunc) connect.StreamingClientFunc {
	return func(ctx context.Context, spec connect.Spec) connect.StreamingClientConn {
		conn := next(ctx, spec)
		if b != "" {
			conn.RequestHeader().Set("Authorization", "Bearer "+string(b))
		}
		return conn
	}
}

func (b bearer) WrapStreamingHandler(next connect.StreamingHandlerFunc) connect.StreamingHandlerFunc {
	return next
}

// Append appends the records to the stream at addr as one atomic batch. It never retries. If the error matches
// [ErrOutcomeUnknown], the batch may be appended, now or later, so a retry can store it twice. After any other error it
// is not appended.
func (c *Client) Append(ctx context.Context, addr string, records ...Record) (*AppendResult, error) {
	return c.append(ctx, addr, nil, records)
}

// AppendMatch is like [Client.Append], but succeeds only if the first record gets the sequence number expected. Otherwise it
// appends nothing and returns a [*SequenceError] with Resent false.
//
// After [ErrOutcomeUnknown], call it again with the same number: at most one attempt is stored. A SequenceError may
// then be caused by the first attempt, so read the record at that number before you try another number.
func (c *Client) AppendMatch(ctx context.Context, addr string, expected uint64, records ...Record) (*AppendResult, error) {
	return c.append(ctx, addr, &expected, records)
}

func (c *Client) append(ctx context.Context, addr string, match *uint64, records []Record) (*AppendResult, error) {
	if err := checkAppend(addr, c.token, records); err != nil {
		return nil, fmt.Errorf("append to %s: %w", addr, err)
	}
	ctx, cancel, err := c.writeContext(ctx)
	defer cancel()
	if err != nil {
		return nil, fmt.Errorf("append to %s: %w", addr, err)
	}
	out, err := c.rpc.Append(ctx, connect.NewRequest(&novav1.AppendRequest{
		Addr: addr, FencingToken: c.token, Batch: &novav1.Batch{Records: wireRecords(records), MatchSeqNum: match},
	}))
	if err != nil {
		return nil, fmt.Errorf("append to %s: %w", addr, writeError(err, false))
	}
	return &AppendResult{Start: tailOf(out.Msg.GetStart()), End: tailOf(out.Msg.GetEnd()), Tail: tailOf(out.Msg.GetTail())}, nil
}

// writeContext applies the timeout to a write. If ctx is already done it returns ErrUnavailable, since nothing is sent.
func (c *Client) writeContext(ctx context.Context) (context.Context, context.CancelFunc, error) {
	if err := ctx.Err(); err != nil {
		return ctx, func() {}, withKind(ErrUnavailable, nova.NotWritten(err).Error(), err)
	}
	ctx, cancel := context.WithTimeout(ctx, c.o.timeout)
	return ctx, cancel, nil
}

func checkAppend(addr, token string, records []Record) error {
	if _, err := nova.ParseAddr(addr); err != nil {
		return invalid(err)
	}
	if err := nova.CheckToken(token); err != nil {
		return invalid(err)
	}
	return checkRecords(records)
}

func checkRecords(records []Record) error {
	if err := nova.CheckSizes(len(records), bytesOf(records), nova.MaxBatchBytes); err != nil {
		return invalid(err)
	}
	for i := range records {
		for j := range records[i].Headers {
			if err := nova.CheckHeaderName(records[i].Headers[j].Name); err != nil {
				return invalid(err)
			}
		}
	}
	return nil
}

// Bytes returns the record's size as batch limits count it: its body, header names and values, plus 8, plus 2 per header.
func (r *Record) Bytes() int {
	n := nova.RecordBytes + len(r.Body)
	for i := range r.Headers {
		n += nova.HeaderBytes + len(r.Headers[i].Name) + len(r.Headers[i].Value)
	}
	return n
}

func bytesOf(records []Record) int {
	n := 0
	for i := range records {
		n += records[i].Bytes()
	}
	return n
}

func wireRecords(records []Record) []*novav1.Record {
	values := make([]novav1.Record, len(records))
	out := make([]*novav1.Record, len(records))
	for i := range records {
		values[i].Body = records[i].Body
		for _, h := range records[i].Headers {
			values[i].Headers = append(values[i].Headers, &novav1.Header{Name: h.Name, Value: h.Value})
		}
		out[i] = &values[i]
	}
	return out
}

func tailOf(p *novav1.Position) Tail {
	return Tail{SeqNum: p.GetSeqNum(), Timestamp: p.GetTimestamp()}
}

// Tail returns the stream's tail. It reflects every append that returned before the call.
func (c *Client) Tail(ctx context.Context, addr string) (Tail, error) {
	ctx, cancel := context.WithTimeout(ctx, c.o.timeout)
	defer cancel()
	out, err := c.rpc.Tail(ctx, connect.NewRequest(&novav1.TailRequest{Addr: addr}))
	if err != nil {
		return Tail{}, fmt.Errorf("tail of %s: %w", addr, readError(err))
	}
	return tailOf(out.Msg.GetTail()), nil
}

// Trim removes the records before a sequence number and returns the position of the oldest remaining one. Records that share
// a JetStream message are removed only together, so some earlier ones may remain. Trim is safe to repeat.
// After [ErrOutcomeUnknown] it can still happen later, even to a new stream at the same address.
func (c *Client) Trim(ctx context.Context, addr string, before uint64) (first Tail, err error) {
	ctx, cancel, err := c.writeContext(ctx)
	defer cancel()
	if err != nil {
		return Tail{}, fmt.Errorf("trim %s: %w", addr, err)
	}
	out, err := c.rpc.Trim(ctx, connect.NewRequest(&novav1.TrimRequest{Addr: addr, SeqNum: before}))
	if err != nil {
		return Tail{}, fmt.Errorf("trim %s: %w", addr, writeError(err, false))
	}
	return tailOf(out.Msg.GetFirst()), nil
}

var errClosed = errors.New("producer closed")
