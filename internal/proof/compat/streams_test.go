package compat

import (
	"errors"
	"fmt"
	"net"
	"testing"
	"time"

	"github.com/typedfold/fold/client"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/server"
)

func TestStreams(t *testing.T) {
	const events, orders, empty = "nova://shop/events", "nova://shop/orders", "nova://shop/empty"
	const written = 1700000000000 // the timestamp of all stored records; new ones are 5 ms later
	now := time.UnixMilli(written + 5)
	fx, ctx := unpack(t), testkit.Context(t)
	s := testkit.Value(server.Open(ctx, server.Config{URL: fx.url}, server.Options{Now: func() time.Time { return now }}))
	defer func() { testkit.Must(t, s.Shutdown(ctx)) }()
	l := testkit.Value(net.Listen("tcp", "127.0.0.1:0"))
	go s.Serve(l)
	c := testkit.Value(client.New("http://" + l.Addr().String()))
	read := func(addr string, o client.ReadOptions) string {
		return join(c.Read(ctx, addr, o), func(r client.SequencedRecord) string {
			text := fmt.Sprintf("%d+%dms %q", r.SeqNum, r.Timestamp-written, r.Body)
			for _, h := range r.Headers {
				text += fmt.Sprintf(" %s=%q", h.Name, h.Value)
			}
			return text
		})
	}

	equal(t, len(testkit.Value(c.ListStreams(ctx, "shop"))), 3)
	equal(t, testkit.Value(c.DescribeStream(ctx, events)).Retention, client.Retention{MaxRecords: 1000, MaxBytes: 1 << 30})
	equal(t, read(empty, client.ReadOptions{}), "")
	equal(t, read(events, client.ReadOptions{}), `0+0ms "a", 1+0ms "", 2+0ms "\x00\xff", 3+0ms "b" kind="paid" trace="\x00\x01"`)
	equal(t, read(orders, client.ReadOptions{Clamp: true}), `3+0ms "o3", 4+0ms "o4", 5+0ms "o5"`)
	equal(t, read(orders, client.ReadOptions{SeqNum: 4, Limit: 1}), `4+0ms "o4"`)
	d := testkit.Value(c.DescribeStream(ctx, orders))
	equal(t, d.First.SeqNum, 3)
	equal(t, d.Tail.SeqNum, 6)
	equal(t, d.FencingToken, "owner-1")

	record := client.Record{Body: []byte("new")}
	testkit.Value(c.AppendMatch(ctx, empty, 0, record))
	testkit.Value(c.AppendMatch(ctx, events, 4, record))
	equal(t, read(empty, client.ReadOptions{}), `0+5ms "new"`)
	equal(t, read(events, client.ReadOptions{Since: now}), `4+5ms "new"`)

	if _, err := c.Presenting("owner-2").Append(ctx, orders, record); !errors.Is(err, client.ErrFencedOut) {
		t.Errorf("append with another token: %v", err)
	}
	testkit.Value(c.Presenting("owner-1").AppendMatch(ctx, orders, 6, record))
	equal(t, testkit.Value(c.Fence(ctx, orders, "owner-2")).SeqNum, 7)
	testkit.Value(c.Presenting("owner-2").Append(ctx, orders, record))
	equal(t, testkit.Value(c.Presenting("owner-2").Trim(ctx, orders, 5)).SeqNum, 5)
	equal(t, read(orders, client.ReadOptions{Clamp: true}), `5+0ms "o5", 6+5ms "new", 7+5ms "new"`)
}
