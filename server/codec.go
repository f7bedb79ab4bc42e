package server

import (
	"fmt"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	novav1 "github.com/typedfold/fold/gen/go/nova/v1"
	"github.com/typedfold/fold/internal/nova"
	"github.com/typedfold/fold/internal/sys/textin"
)

// maxHeaders is the number of empty headers that fill a batch.
const maxHeaders = nova.MaxBatchBytes / nova.HeaderBytes

// batchJSON refuses more records or headers than a batch can have.
var batchJSON = textin.JSON{MaxItems: map[string]int{"records": nova.MaxBatchRecords, "headers": maxHeaders}}

// codec replaces Connect's codec of that name. It counts records and headers before it decodes them, because two bytes on the
// wire become about a hundred in memory.
type codec string

const (
	codecProto       codec = "proto"
	codecJSON        codec = "json"
	codecJSONCharset codec = "json; charset=utf-8"
)

func (c codec) Name() string { return string(c) }

func (c codec) Marshal(v any) ([]byte, error) { return c.MarshalAppend(nil, v) }

func (c codec) MarshalAppend(dst []byte, v any) ([]byte, error) {
	m, ok := v.(proto.Message)
	switch {
	case !ok:
		return nil, fmt.Errorf("%T is not a message", v)
	case c == codecProto:
		return proto.MarshalOptions{}.MarshalAppend(dst, m)
	}
	return protojson.MarshalOptions{}.MarshalAppend(dst, m)
}

func (c codec) Unmarshal(b []byte, v any) error {
	m, ok := v.(proto.Message)
	if !ok {
		return fmt.Errorf("%T is not a message", v)
	}
	if c != codecProto {
		b, err := textin.Decode(b)
		if err != nil {
			return err
		}
		if err := batchJSON.Check(b); err != nil {
			return err
		}
		return unmarshalJSON(b, m)
	}
	switch m.(type) {
	case *novav1.AppendRequest, *novav1.AppendSessionRequest:
		if err := checkCounts(b); err != nil {
			return err
		}
	}
	return proto.Unmarshal(b, m)
}

// checkCounts checks the batch of an encoded request. A request too short to exceed a limit is not scanned.
func checkCounts(b []byte) error {
	const batch, records, headers = 2, 1, 2 // field numbers
	if len(b) > 2*nova.MaxBatchRecords {
		if n := countFields(b, batch, records); n > nova.MaxBatchRecords {
			return nova.CheckSizes(n, 0, nova.MaxBatchBytes)
		}
	}
	if len(b) > 2*maxHeaders && countFields(b, batch, records, headers) > maxHeaders {
		return fmt.Errorf("%w: too many headers: at most %d are allowed", nova.ErrInvalid, maxHeaders)
	}
	return nil
}

// countFields counts the messages at a path of field numbers, up to the first malformed field.
func countFields(b []byte, path ...protowire.Number) (n int) {
	if len(path) == 0 {
		return 1
	}
	for len(b) > 0 {
		number, kind, tag := protowire.ConsumeTag(b)
		if tag < 0 {
			break
		}
		size := protowire.ConsumeFieldValue(number, kind, b[tag:])
		if size < 0 {
			break
		}
		if number == path[0] && kind == protowire.BytesType {
			inner, _ := protowire.ConsumeBytes(b[tag:])
			n += countFields(inner, path[1:]...)
		}
		b = b[tag+size:]
	}
	return n
}
