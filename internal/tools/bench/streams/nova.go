package main

import (
	"slices"
	"time"

	"github.com/typedfold/fold/client"
	"github.com/typedfold/fold/internal/tools/bench/rig"
)

const scratchAddr = "nova://bench/scratch"

// nova is the side that uses the client of streams.
type nova struct{ *client.Client }

// scratch creates the stream at scratchAddr. remove first checks that it has the wanted number of records.
func (n nova) scratch(want int) (remove func()) {
	rig.Check(n.CreateStream(ctx, scratchAddr, client.StreamConfig{}))
	return func() {
		checkCount("the stream", int(rig.Must(n.Tail(ctx, scratchAddr)).SeqNum), want)
		rig.Check(n.DeleteStream(ctx, scratchAddr))
	}
}

// rate submits a total of records in batches of some size, and returns the records a second.
func (n nova) rate(total, size int, submit func(p *client.Producer, batch int) *client.Ticket) float64 {
	defer n.scratch(total)()
	p := rig.Must(n.OpenStream(ctx, scratchAddr))
	defer func() { rig.Check(p.Close(ctx)) }()
	began := time.Now()
	var tickets []*client.Ticket
	for batch := range total / size {
		if len(tickets) == inFlight/size {
			rig.Must(tickets[0].Wait(ctx))
			tickets = tickets[1:]
		}
		tickets = append(tickets, submit(p, batch))
	}
	for _, ticket := range tickets {
		rig.Must(ticket.Wait(ctx))
	}
	return perSecond(total, began)
}

func (n nova) batchRate() float64 {
	return n.rate(*records, perBatch, func(p *client.Producer, _ int) *client.Ticket {
		return p.Submit(ctx, slices.Repeat([]client.Record{{Body: body}}, perBatch)...)
	})
}

func (n nova) matchRate() float64 {
	return n.rate(singles(), 1, func(p *client.Producer, batch int) *client.Ticket {
		return p.SubmitMatch(ctx, uint64(batch), client.Record{Body: body})
	})
}

func (n nova) producerTime() float64 {
	defer n.scratch(*calls)()
	p := rig.Must(n.OpenStream(ctx, scratchAddr))
	defer func() { rig.Check(p.Close(ctx)) }()
	return medianTime(func() { rig.Must(p.Append(ctx, client.Record{Body: body})) })
}

func (n nova) oneShotTime() float64 {
	defer n.scratch(*calls)()
	return medianTime(func() { rig.Must(n.Append(ctx, scratchAddr, client.Record{Body: body})) })
}

func (n nova) pageTime() float64 {
	const stride = 77_773 // a prime, so that pages begin anywhere in a frame
	from := 0
	return medianTime(func() {
		from = (from + stride) % (*records - perPage)
		got := 0
		for _, err := range n.Read(ctx, hitsAddr, client.ReadOptions{SeqNum: uint64(from), Limit: perPage}) {
			rig.Check(err)
			got++
		}
		checkCount("the page", got, perPage)
	})
}

func (n nova) readRate() float64 {
	return secondRead(func() {
		got := 0
		for _, err := range n.Read(ctx, hitsAddr, client.ReadOptions{}) {
			rig.Check(err)
			got++
		}
		checkCount("the read", got, *records)
	})
}
