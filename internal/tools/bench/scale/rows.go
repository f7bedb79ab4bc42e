//go:build linux

package main

import (
	"bufio"
	"context"
	"encoding/binary"
	"io"

	"github.com/cespare/xxhash/v2"
	"google.golang.org/protobuf/proto"

	routesv1 "github.com/typedfold/fold/examples/routes/gen/routes/v1"
	plain "github.com/typedfold/fold/internal/testkit/foldtest/gen/unindexed/v1/unindexedv1fold"
	"github.com/typedfold/fold/internal/tools/bench/rig"
	"github.com/typedfold/fold/internal/tools/bench/synthetic"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/natskv"
)

// route returns the row that revision i+1 writes. Neighbours have different tenants, so the keys come in a random
// order.
func route(i int) *routesv1.Route {
	set := synthetic.Set(*rows)
	return set.Route(i%set.Tenants(), i/set.Tenants())
}

// update returns a row before and after update k. No two updates have the same row, and every tenth is a delete.
func update(k int) (before, after *routesv1.Route) {
	const prime = 2_147_483_647
	before = route(k * prime % *rows)
	if k%10 == 9 {
		return before, nil
	}
	after = proto.CloneOf(before)
	after.Weight = uint32(1 + k%100)
	return before, after
}

func keyOf(r *routesv1.Route) plain.RouteKey {
	return plain.RouteKey{Tenant: r.Tenant, Domain: r.Domain}
}

func encode(r *routesv1.Route) (key string, value []byte) {
	return keyOf(r).String(), rig.Must(proto.Marshal(r))
}

// digest does not depend on the order of the rows.
type digest struct{ Rows, Sum, Bytes uint64 }

// add adds a row, or takes it away if sign is -1.
func (d *digest) add(sign int, key string, value []byte) {
	d.Rows += uint64(sign)
	d.Bytes += uint64(sign * (len(key) + len(value)))
	d.Sum += uint64(sign) * (xxhash.Sum64String(key) | 1) * xxhash.Sum64(value)
}

// writeRows sends all rows to a history.
func writeRows(to io.WriteCloser) (d digest) {
	w := bufio.NewWriterSize(to, 1<<20)
	for i := range *rows {
		key, value := encode(route(i))
		d.add(1, key, value)
		b := binary.BigEndian.AppendUint16(w.AvailableBuffer(), uint16(len(key)))
		b = binary.BigEndian.AppendUint16(b, uint16(len(value)))
		rig.Must(w.Write(append(append(b, key...), value...)))
	}
	rig.Check(w.Flush())
	rig.Check(to.Close())
	return d
}

// history is the real bucket as if it had evicted nothing. Its one watch reads the rows from a pipe, since a server
// would need more memory and CPU for them than the node.
type history struct {
	*natskv.Bucket
	info kv.LogInfo
	in   *bufio.Reader
}

func newHistory(b *natskv.Bucket, in io.Reader) *history {
	info := rig.Must(b.Info(ctx))
	info.First, info.Messages, info.Subjects, info.MaxBytes = 1, info.Last, info.Last, 0
	info.Retention = kv.Retention{First: 1, Complete: true}
	return &history{b, info, bufio.NewReaderSize(in, 1<<20)}
}

func (h *history) Info(context.Context) (kv.LogInfo, error) { return h.info, nil }

func (h *history) Open(context.Context, kv.OpenRequest) (kv.Watch, error) { return &replay{h: h}, nil }

type replay struct {
	h  *history
	at uint64
}

func (w *replay) Info() kv.LogInfo            { return w.h.info }
func (w *replay) Close(context.Context) error { return nil }

func (w *replay) Next(ctx context.Context, d kv.Delivery, most, mostBytes int) (kv.Delivery, error) {
	last := w.h.info.Last
	if w.at == last {
		<-ctx.Done()
		return d, ctx.Err()
	}
	var head [4]byte
	for n, size := 0, 0; w.at < last && (n == 0 || n < min(most, 4096) && size < mostBytes); n++ {
		rig.Must(io.ReadFull(w.h.in, head[:]))
		keyBytes := binary.BigEndian.Uint16(head[:])
		b := make([]byte, keyBytes+binary.BigEndian.Uint16(head[2:]))
		size += rig.Must(io.ReadFull(w.h.in, b))
		w.at++
		d.Updates = append(d.Updates, kv.Update{
			Key: string(b[:keyBytes]), Value: b[keyBytes:], Op: kv.OpPut, Reason: kv.ReasonUser,
			Version: kv.Revision(w.at), UnixNano: w.h.info.LastTime.UnixNano() - int64(last-w.at)*10_007,
		})
	}
	d.Frontier, d.Pending = w.at, last-w.at
	if w.at == last {
		d.Drained = last
	}
	return d, nil
}
