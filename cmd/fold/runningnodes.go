package main

import (
	"context"
	"sync"

	"github.com/typedfold/fold/internal/fold/write/gate"
	"github.com/typedfold/fold/internal/kv/bucket"
	"github.com/typedfold/fold/internal/node/peers"
	"github.com/typedfold/fold/internal/row/schema"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/natskv"
)

// runningNodes asks the nodes of a bucket for a command. If none answers, the command goes by the bucket, and warns. It
// is safe for concurrent use.
type runningNodes struct {
	conn *natskv.Conn
	// bucket is the one that the command reads: the one that the user has named, or its origin.
	bucket, named *natskv.Bucket
	// tables are the command's.
	tables []*schema.Table
	// writes is true if the command is about to write. Only then does it ask for the standing.
	writes bool

	asked  sync.Once
	stands peers.Standing
	gate.Doubts
}

// standing asks the nodes once. It returns the zero value if that fails.
func (n *runningNodes) standing(ctx context.Context) peers.Standing {
	n.asked.Do(func() {
		if js, err := n.conn.JetStream(); err == nil && n.writes {
			n.stands = peers.AskStanding(ctx, js, n.bucket.Name(), n.bucket.Bulk().Created().UnixNano())
		}
	})
	return n.stands
}

func (n *runningNodes) peers(bucket string, log int64) peers.Peers {
	js, _ := n.conn.JetStream() // the bucket was opened with it
	return peers.Peers{Conn: js.Conn(), Bucket: bucket, Log: log}
}

// confirmedRows returns the kept rows for a write that takes over a part of the old value, which must not be stale.
func (n *runningNodes) confirmedRows() gate.AskedNodes {
	return gate.AskedNodes{
		Bucket: n.named, ReadsMirror: n.bucket == n.named, Tables: n.tables, Doubts: &n.Doubts,
		HasKeeper: func(ctx context.Context) bool { return n.standing(ctx).KeepsEvicted },
	}
}

// keptRows also has the unconfirmed rows, since the nodes serve them.
func (n *runningNodes) keptRows() gate.AskedNodes {
	rows := n.confirmedRows()
	rows.TakesUnconfirmed = true
	return rows
}

// orKept returns the kept row of a key in place of its last message, if that leaves one.
func orKept(ctx context.Context, rows gate.AskedNodes, key string, last kv.Entry) (kv.Entry, error) {
	if !bucket.LeavesRow(last.Op) {
		return last, nil
	}
	err := rows.Each(ctx, gate.ReadOfKeys(key), func(u *kv.Update) { last = kv.Entry{Update: *u} })
	return last, err
}
