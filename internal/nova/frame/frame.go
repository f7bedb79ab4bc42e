// Package frame defines the storage format of a stream. Each JetStream message is one frame, which holds the batches that
// were admitted together and the stream's complete state before them.
package frame

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"math/bits"

	"github.com/typedfold/fold/internal/nova"
)

// ErrCorrupt is returned for a malformed frame.
var ErrCorrupt = errors.New("corrupt frame")

// ErrVersion is returned for a frame of a newer format.
var ErrVersion = errors.New("frame of an unknown version")

const version = 1

// State is all that a leader needs to continue a stream. A frame stores the state before its batches, and Frame.After
// returns the state after them.
type State struct {
	// Next is the number of the next record.
	Next uint64
	// Token is the installed fencing token, Fence the number of the fence that installed it; 0 before any.
	Token string
	Fence uint64
	// Timestamp is that of the last record, in milliseconds of Unix time.
	Timestamp int64
}

// Position returns the tail in this state.
func (s State) Position() nova.Position {
	return nova.Position{SeqNum: s.Next, Timestamp: s.Timestamp}
}

// Batch is one admitted batch.
type Batch struct {
	// Token is the token that the writer presented. It is stored so that a wrongly admitted batch is visible in the log.
	Token string
	// Match is the sequence number that the writer expected, if HasMatch is set.
	HasMatch bool
	Match    uint64
	Records  []nova.Record
}

// Frame is one message of the log.
type Frame struct {
	// Epoch is that of the leader that wrote it.
	Epoch uint64
	// State is as of the frame's first record. A fence frame has no batches, and carries the new token.
	State   State
	Batches []Batch
}

// Count returns the number of records.
func (f *Frame) Count() uint64 {
	n := uint64(0)
	for i := range f.Batches {
		n += uint64(len(f.Batches[i].Records))
	}
	return n
}

// After returns the state after the frame.
func (f *Frame) After() State {
	s := f.State
	s.Next += f.Count()
	if len(f.Batches) > 0 {
		records := f.Batches[len(f.Batches)-1].Records
		s.Timestamp = records[len(records)-1].Timestamp
	}
	return s
}

const (
	flagToken = 1 << iota // the batch's token is not the frame's
	flagMatch
)

// Head is the length of the largest head that AppendHead writes.
const Head = 1 + 4*binary.MaxVarintLen64 + 1 + nova.MaxTokenBytes

// AppendHead appends the frame header, which precedes the batches.
func AppendHead(dst []byte, epoch uint64, s State) []byte {
	dst = append(dst, version)
	dst = binary.AppendUvarint(dst, epoch)
	dst = binary.AppendUvarint(dst, s.Next)
	dst = binary.AppendUvarint(dst, s.Fence)
	dst = binary.AppendUvarint(dst, uint64(s.Timestamp))
	dst = append(dst, byte(len(s.Token)))
	return append(dst, s.Token...)
}

// BatchSize returns an upper bound for the bytes that AppendBatch appends.
func BatchSize(b *Batch) int {
	n := 1 + 1 + len(b.Token) + 2*binary.MaxVarintLen64
	for i := range b.Records {
		r := &b.Records[i]
		n += binary.MaxVarintLen64 + uvarint(len(r.Headers)) + uvarint(len(r.Body)) + len(r.Body)
		for j := range r.Headers {
			h := &r.Headers[j]
			n += uvarint(len(h.Name)) + len(h.Name) + uvarint(len(h.Value)) + len(h.Value)
		}
	}
	return n
}

// AppendBatch appends a batch to a frame with the given installed token. No timestamp may be less than last.
func AppendBatch(dst []byte, b *Batch, installed string, last int64) []byte {
	flags := byte(0)
	if b.Token != installed {
		flags |= flagToken
	}
	if b.HasMatch {
		flags |= flagMatch
	}
	dst = append(dst, flags)
	if flags&flagToken != 0 {
		dst = append(dst, byte(len(b.Token)))
		dst = append(dst, b.Token...)
	}
	if b.HasMatch {
		dst = binary.AppendUvarint(dst, b.Match)
	}
	dst = binary.AppendUvarint(dst, uint64(len(b.Records)))
	for i := range b.Records {
		r := &b.Records[i]
		dst = binary.AppendUvarint(dst, uint64(r.Timestamp-last))
		last = r.Timestamp
		dst = binary.AppendUvarint(dst, uint64(len(r.Headers)))
		for j := range r.Headers {
			dst = binary.AppendUvarint(dst, uint64(len(r.Headers[j].Name)))
			dst = append(dst, r.Headers[j].Name...)
			dst = binary.AppendUvarint(dst, uint64(len(r.Headers[j].Value)))
			dst = append(dst, r.Headers[j].Value...)
		}
		dst = binary.AppendUvarint(dst, uint64(len(r.Body)))
		dst = append(dst, r.Body...)
	}
	return dst
}

// Append appends the whole frame.
func Append(dst []byte, f *Frame) []byte {
	dst = AppendHead(dst, f.Epoch, f.State)
	last := f.State.Timestamp
	for i := range f.Batches {
		b := &f.Batches[i]
		dst = AppendBatch(dst, b, f.State.Token, last)
		last = b.Records[len(b.Records)-1].Timestamp
	}
	return dst
}

// ParseHead reads the epoch and the state of a frame, and none of its batches.
func ParseHead(b []byte) (epoch uint64, s State, err error) {
	r := reader{b: b}
	epoch, s = r.head()
	return epoch, s, r.err
}

// Parse reads a whole frame. Bodies and header values alias b.
func Parse(b []byte) (Frame, error) {
	r := reader{b: b}
	var f Frame
	f.Epoch, f.State = r.head()
	last, next := f.State.Timestamp, f.State.Next
	for r.err == nil && len(r.b) > 0 {
		batch, n := r.batchHead(f.State.Token, next)
		batch.Records = make([]nova.Record, n)
		for i := range batch.Records {
			last = r.record(&batch.Records[i], last)
		}
		f.Batches = append(f.Batches, batch)
		next += uint64(n)
	}
	if r.err != nil {
		return Frame{}, r.err
	}
	return f, nil
}

// reader consumes b. After the first error it returns zero values.
type reader struct {
	b   []byte
	err error
}

func (r *reader) fail(what string) {
	if r.err == nil {
		r.err = fmt.Errorf("%w: %s, %d bytes before the end", ErrCorrupt, what, len(r.b))
	}
	r.b = nil
}

func (r *reader) byte(what string) byte {
	if len(r.b) == 0 {
		r.fail(what)
		return 0
	}
	c := r.b[0]
	r.b = r.b[1:]
	return c
}

// uvarint reads a number in its shortest form: equal frames have equal bytes.
func (r *reader) uvarint(what string) uint64 {
	v, n := binary.Uvarint(r.b)
	if n <= 0 || n > 1 && r.b[n-1] == 0 {
		r.fail(what)
		return 0
	}
	r.b = r.b[n:]
	return v
}

func (r *reader) bytes(n uint64, what string) []byte {
	if n > uint64(len(r.b)) {
		r.fail(what)
		return nil
	}
	out := r.b[:n:n]
	r.b = r.b[n:]
	return out
}

func (r *reader) token(what string) string {
	n := r.byte(what)
	token := string(r.bytes(uint64(n), what))
	if r.err == nil && nova.CheckToken(token) != nil {
		r.fail(what)
	}
	return token
}

func (r *reader) time(what string, last int64) int64 {
	d := r.uvarint(what)
	if d > uint64(math.MaxInt64-last) {
		r.fail(what)
		return last
	}
	return last + int64(d)
}

func (r *reader) head() (epoch uint64, s State) {
	if v := r.byte("version"); r.err == nil && v != version {
		r.err = fmt.Errorf("%w: %d, this build reads %d", ErrVersion, v, version)
		r.b = nil
	}
	epoch = r.uvarint("epoch")
	s.Next = r.uvarint("number")
	s.Fence = r.uvarint("fence")
	s.Timestamp = r.time("time", 0)
	s.Token = r.token("token")
	return epoch, s
}

// batchHead reads the header and record count of a batch that starts at sequence number next.
func (r *reader) batchHead(installed string, next uint64) (b Batch, n int) {
	b.Token = installed
	flags := r.byte("flags")
	if flags&^(flagToken|flagMatch) != 0 {
		r.fail("flags")
	}
	if flags&flagToken != 0 {
		if b.Token = r.token("presented token"); b.Token == installed {
			r.fail("presented token")
		}
	}
	if flags&flagMatch != 0 {
		b.HasMatch, b.Match = true, r.uvarint("match")
	}
	count := r.uvarint("number of records")
	switch {
	case count == 0 || count > nova.MaxBatchRecords:
		r.fail("number of records")
	case next > math.MaxUint64-count:
		r.fail("record numbers overflow")
	}
	if r.err != nil {
		return Batch{}, 0
	}
	return b, int(count)
}

// record reads one record and returns its timestamp. last is the previous timestamp.
func (r *reader) record(rec *nova.Record, last int64) int64 {
	if r.plain(rec, last) {
		return last
	}
	return r.any(rec, last)
}

// plain is the fast path for a record under 16 KiB with no headers and an unchanged timestamp. For any other it consumes
// nothing and returns false.
func (r *reader) plain(rec *nova.Record, last int64) bool {
	b := r.b
	if len(b) < 4 || b[0] != 0 || b[1] != 0 {
		return false
	}
	n, head := int(b[2]), 3
	if n >= 0x80 {
		n, head = n&0x7f|int(b[3])<<7, 4
		if b[3] == 0 || b[3] >= 0x80 {
			return false
		}
	}
	if n > len(b)-head {
		return false
	}
	rec.Timestamp, rec.Headers, rec.Body = last, nil, b[head:head+n:head+n]
	r.b = b[head+n:]
	return true
}

func (r *reader) any(rec *nova.Record, last int64) int64 {
	*rec = nova.Record{}
	rec.Timestamp = r.time("time of a record", last)
	headers := r.uvarint("number of headers")
	if headers > uint64(len(r.b)) {
		r.fail("number of headers")
	}
	if headers > 0 && r.err == nil {
		rec.Headers = make([]nova.Header, headers)
		for i := range rec.Headers {
			h := &rec.Headers[i]
			h.Name = string(r.bytes(r.uvarint("header name"), "header name"))
			h.Value = r.bytes(r.uvarint("header value"), "header value")
		}
	}
	rec.Body = r.bytes(r.uvarint("body"), "body")
	return rec.Timestamp
}

// uvarint returns the encoded size of n.
func uvarint(n int) int { return (bits.Len64(uint64(n)|1) + 6) / 7 }

// The maximum overhead of a batch and of a record beyond nova.BatchBytes. Length prefixes add less than a 64th of the data.
const (
	batchHead  = 2 + nova.MaxTokenBytes + 20
	recordHead = 12
)

// MaxBatch returns the size, as nova.BatchBytes counts it, up to which every batch fits into a message of the given size.
func MaxBatch(message int) int {
	n := (message - Head - batchHead - nova.MaxBatchRecords*recordHead) / 65 * 64
	return max(0, min(n, nova.MaxBatchBytes))
}
