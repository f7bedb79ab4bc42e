package bucket

import (
	"context"
	"errors"
	"time"

	"github.com/typedfold/fold/runtime/kv"
)

// This file makes the first fence of a bucket hold against writers that believe that it has none. Such a writer sends plain
// messages, since a check would slow down every bucket that is never fenced.
//
//	0.0 s   a writer asks for the fence record, and finds none
//	1.0 s   Fence stores the first record, at revisions 100 to 163
//	1.5 s   the writer sends a = 1 without a check; it is stored at revision 164
//
// If Fence returned at once, the holder would start from the rows up to revision 163, and row a would then change behind its
// back.
//
// So a writer may send plain messages only for SendWithin after it has asked for the record. Whoever installs the first token
// waits for FenceSettles, until those messages have arrived. Here Fence returns at 7 s, with a revision of at least 164. A
// writer on a slow link has the server check that there is still no record.

const (
	// SendWithin is how long after asking for the record a writer may send unchecked writes.
	SendWithin = 2 * time.Second
	// arrivesWithin is the delay of an unchecked write that docs/guides/fences.md allows for. At a site, it must also
	// cover kvstream.OriginContact.
	arrivesWithin = 4 * time.Second
	// FenceSettles is the age of the first record at which unchecked writes have arrived.
	FenceSettles = SendWithin + arrivesWithin
)

// MaySend reports whether a writer may send an unchecked write. age counts from the start of the read that found no record.
func MaySend(age time.Duration) bool { return age < SendWithin }

// FenceRecord describes the current fence record.
type FenceRecord struct {
	// Age is the time since it was stored.
	Age time.Duration
	// Settled is true if it replaced a record for which FenceRemaining was 0.
	Settled bool
}

// FenceRemaining returns how much longer unchecked writes may arrive.
func FenceRemaining(r FenceRecord) time.Duration {
	if r.Settled {
		return 0
	}
	return FenceSettles - min(max(r.Age, 0), FenceSettles)
}

// ErrAgesOut means that the token must be installed again.
var ErrAgesOut = errors.New("the fence record was stored before the bucket allowed TTLs, so the max age will remove it")

// FenceBucket is implemented by a bucket whose record alone does not stop every writer at once.
type FenceBucket interface {
	// CheckFence returns a *kv.UnsupportedError if the bucket's settings would not keep a token, or else ErrAgesOut.
	CheckFence(ctx context.Context) error
	// SettleFence waits until unchecked writes have arrived, and returns a revision that none of them is above.
	SettleFence(ctx context.Context) (kv.Version, error)
}

// CheckFirstFence is b.CheckFence, if b has that method.
func CheckFirstFence(ctx context.Context, b kv.Fencer) error {
	if b, ok := b.(FenceBucket); ok {
		return b.CheckFence(ctx)
	}
	return nil
}

// SettleFirstFence waits until the token installed at revision holds. It returns a revision above which no write lacks a check.
func SettleFirstFence(ctx context.Context, b kv.Fencer, revision uint64) (uint64, error) {
	settler, ok := b.(FenceBucket)
	if !ok {
		return revision, nil
	}
	last, err := settler.SettleFence(ctx)
	return max(revision, last.Seq()), err
}

// ErrPartOfFence is the cause of a *kv.FenceRecordError if only some keys of the record are stored.
var ErrPartOfFence error = partOfFence{}

type partOfFence struct{}

func (partOfFence) Error() string { return "only a part of it is stored" }

func (partOfFence) Hint() string {
	return "the JetStream storage of the account or of the server may have been full; make room, and install the token again with " +
		"db.Fence or fold fence; the candidates of an election do that themselves"
}
