package server

import (
	"bytes"
	"strings"
	"testing"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	novav1 "github.com/typedfold/fold/gen/go/nova/v1"
)

func TestOversizedBatchesAreNotDecoded(t *testing.T) {
	wrap := func(tag byte, b []byte) []byte { return protowire.AppendBytes([]byte{tag}, b) }
	records := func(n int) []byte { return wrap(0x12, bytes.Repeat([]byte{0x0a, 0}, n)) }
	for name, c := range map[string]struct {
		codec codec
		in    []byte
		ok    bool
	}{
		"full":            {codecProto, records(1000), true},
		"records":         {codecProto, records(1001), false},
		"merged batches":  {codecProto, bytes.Repeat(records(600), 2), false},
		"headers":         {codecProto, wrap(0x12, wrap(0x0a, bytes.Repeat([]byte{0x12, 0}, maxHeaders+1))), false},
		"full in JSON":    {codecJSON, []byte(`{"batch":{"records":[{}` + strings.Repeat(",{}", 999) + `]}}`), true},
		"records in JSON": {codecJSON, []byte(`{"batch":{"records":[{}` + strings.Repeat(",{}", 1000) + `]}}`), false},
		"headers in JSON": {codecJSON, []byte(`{"batch":{"records":[{"headers":[{}` + strings.Repeat(",{}", maxHeaders) + `]}]}}`), false},
	} {
		for _, m := range []proto.Message{&novav1.AppendRequest{}, &novav1.AppendSessionRequest{}} {
			if err := c.codec.Unmarshal(c.in, m); (err == nil) != c.ok || (proto.Size(m) > 0) != c.ok {
				t.Errorf("%s as %T: decoded %d bytes, %v", name, m, proto.Size(m), err)
			}
		}
	}
}
