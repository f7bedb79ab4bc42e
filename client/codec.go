package client

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"unicode/utf8"

	"connectrpc.com/connect"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	novav1 "github.com/typedfold/fold/gen/go/nova/v1"
	"github.com/typedfold/fold/gen/go/nova/v1/novav1connect"
	"github.com/typedfold/fold/internal/nova"
)

// codec is the protobuf codec, except that it keeps a read's messages encoded, as pages whose records are decoded lazily.
type codec struct{}

// Name returns the name of the codec that this one replaces.
func (codec) Name() string { return "proto" }

func (c codec) Marshal(m any) ([]byte, error) { return c.MarshalAppend(nil, m) }

func (codec) MarshalAppend(dst []byte, m any) ([]byte, error) {
	p, ok := m.(proto.Message)
	if !ok {
		return nil, fmt.Errorf("%T is not a protobuf message", m)
	}
	b, err := proto.MarshalOptions{}.MarshalAppend(dst, p)
	if err != nil {
		err = invalid(fmt.Errorf("%w: %w", nova.ErrInvalid, err)) // a string that is not UTF-8: nothing is sent
	}
	return b, err
}

func (codec) Unmarshal(b []byte, m any) error {
	switch m := m.(type) {
	case *page:
		return m.load(b)
	case proto.Message:
		return proto.Unmarshal(b, m)
	}
	return fmt.Errorf("%T is not a protobuf message", m)
}

// reads is a client for the Read RPC that receives pages.
type reads = connect.Client[novav1.ReadRequest, page]

func readsOf(transport connect.HTTPClient, target string, with ...connect.ClientOption) *reads {
	method := novav1.File_nova_v1_dataplane_proto.Services().ByName("DataPlaneService").Methods().ByName("Read")
	return connect.NewClient[novav1.ReadRequest, page](transport, strings.TrimRight(target, "/")+novav1connect.DataPlaneServiceReadProcedure,
		connect.WithSchema(method), connect.WithClientOptions(with...))
}

// page is an encoded ReadResponse, split into slabs at field boundaries. Decoded records point into the slabs.
type page struct {
	slabs    [][]byte
	previous int64 // the time in the message's position; set by each
}

// slab is the size of one allocation, and so the most memory that a retained record pins.
const slab = 32 << 10

// load copies a ReadResponse into the page. It normalizes an unusual encoding with the protobuf library first.
func (p *page) load(b []byte) error {
	if p.split(b) {
		return nil
	}
	var m novav1.ReadResponse
	if err := proto.Unmarshal(b, &m); err != nil {
		return err
	}
	m.ProtoReflect().SetUnknown(nil)
	b, err := proto.Marshal(&m)
	if err == nil && !p.split(b) {
		err = errors.New("malformed read response")
	}
	return err
}

// split copies a message into slabs. It returns false if a field is unknown or malformed.
func (p *page) split(b []byte) bool {
	p.slabs = make([][]byte, 0, len(b)/(slab/2)+1)
	for n := 0; len(b) > 0; {
		var size int
		if n < len(b) {
			if _, size = field(b[n:]); size < 0 || b[n] != tagRecord && b[n] != tagNext {
				return false
			}
		}
		if n > 0 && (size == 0 || n+size > slab) {
			p.slabs = append(p.slabs, append([]byte(nil), b[:n]...)) // append avoids zeroing the memory
			b, n = b[n:], 0
			continue
		}
		n += size
	}
	return true
}

// each calls f for each record until f returns false, and returns the message's next sequence number. f may retain the
// records. Omitted fields are filled in as ReadRequest.brief describes.
func (p *page) each(f func(SequencedRecord) bool) (next uint64, err error) {
	first, seq, at := true, uint64(0), int64(0)
	p.previous = 0
	for _, b := range p.slabs {
		for len(b) > 0 {
			inner, size := field(b)
			if b[0] == tagRecord {
				var r SequencedRecord
				if err := r.decode(inner); err != nil {
					return next, err
				}
				if !first && r.SeqNum == 0 {
					r.SeqNum = seq + 1
				}
				if !first && r.Timestamp == 0 {
					r.Timestamp = at
				}
				first, seq, at = false, r.SeqNum, r.Timestamp
				if !f(r) {
					return next, nil
				}
			} else if next, err = p.position(inner, next); err != nil {
				return next, err
			}
			b = b[size:]
		}
	}
	return next, nil
}

// position returns the sequence number of an encoded Position, or was if it has none.
func (p *page) position(b []byte, was uint64) (uint64, error) {
	at := novav1.Position{SeqNum: was, Timestamp: p.previous}
	err := proto.UnmarshalOptions{Merge: true}.Unmarshal(b, &at)
	p.previous = at.GetTimestamp()
	return at.GetSeqNum(), err
}

// decode decodes a SequencedRecord into the empty r, which retains b. It falls back to the protobuf library for unusual
// encodings.
func (r *SequencedRecord) decode(b []byte) error {
	if r.decodeFast(b) {
		return nil
	}
	var m novav1.SequencedRecord
	if err := proto.Unmarshal(b, &m); err != nil {
		return err
	}
	*r = SequencedRecord{SeqNum: m.GetSeqNum(), Timestamp: m.GetTimestamp(), Body: slices.Clip(m.GetBody())}
	for _, h := range m.GetHeaders() {
		r.Headers = append(r.Headers, Header{Name: h.GetName(), Value: slices.Clip(h.GetValue())})
	}
	return nil
}

// Protobuf tags of ReadResponse, SequencedRecord and Header.
const (
	tagRecord    = 1<<3 | 2
	tagNext      = 2<<3 | 2
	tagSeq       = 1 << 3
	tagTimestamp = 2 << 3
	tagBody      = 3<<3 | 2
	tagHeader    = 4<<3 | 2
	tagName      = 1<<3 | 2
	tagValue     = 2<<3 | 2
)

// field returns the value and total size of the length-delimited field with a one-byte tag at the start of b. The size is -1
// if the field is malformed.
func field(b []byte) (value []byte, size int) {
	if len(b) < 2 {
		return nil, -1
	}
	n, head := uint64(b[1]), 2
	if n >= 0x80 {
		var m int
		if n, m = protowire.ConsumeVarint(b[1:]); m < 0 {
			return nil, -1
		}
		head = 1 + m
	}
	if n > uint64(len(b)-head) {
		return nil, -1
	}
	end := head + int(n)
	return b[head:end:end], end
}

// number is like field, for a varint.
func number(b []byte) (value uint64, size int) {
	if len(b) > 1 && b[1] < 0x80 {
		return uint64(b[1]), 2
	}
	v, n := protowire.ConsumeVarint(b[1:])
	if n < 0 {
		return 0, -1
	}
	return v, 1 + n
}

// decodeFast is the fast path of decode. It returns false for a field that is unknown, malformed or has a non-minimal tag.
func (r *SequencedRecord) decodeFast(b []byte) bool {
	for len(b) > 0 {
		var size int
		var inner []byte
		switch b[0] {
		case tagSeq:
			r.SeqNum, size = number(b)
		case tagTimestamp:
			var v uint64
			v, size = number(b)
			r.Timestamp = int64(v)
		case tagBody:
			r.Body, size = field(b)
		case tagHeader:
			if inner, size = field(b); size >= 0 {
				h, ok := readHeader(inner)
				if !ok {
					return false
				}
				r.Headers = append(r.Headers, h)
			}
		default:
			return false
		}
		if size < 0 {
			return false
		}
		b = b[size:]
	}
	return true
}

// readHeader decodes a header, which retains b.
func readHeader(b []byte) (h Header, ok bool) {
	for len(b) > 0 {
		value, size := field(b)
		switch {
		case size < 0:
			return h, false
		case b[0] == tagName && utf8.Valid(value):
			h.Name = string(value)
		case b[0] == tagValue:
			h.Value = value
		default:
			return h, false
		}
		b = b[size:]
	}
	return h, true
}
