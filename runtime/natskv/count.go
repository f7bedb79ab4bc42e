package natskv

import (
	"context"
	"errors"
	"iter"
	"math"
	"slices"
	"strings"

	"github.com/typedfold/fold/internal/kv/bulk"
	"github.com/typedfold/fold/internal/nats/jsclient"
	"github.com/typedfold/fold/runtime/kv"
)

// maxCountedFilters bounds the requests of one count.
const maxCountedFilters = 8

var errForeignSubjects = errors.New("the stream may have subjects that are not keys")

var _ bulk.Counter = bulkLog{}

func (l bulkLog) CanCount(scope kv.Scope) bool {
	filters, exact := scope.Filters()
	return exact && len(filters) <= maxCountedFilters
}

func (l bulkLog) CountKeys(ctx context.Context, scope kv.Scope) (bulk.KeyCount, error) {
	if err := l.b.ready(ctx); err != nil {
		return bulk.KeyCount{}, err
	}
	if scope.IsAll() {
		return l.countAllKeys(ctx)
	}

	if s := l.b.stream.Settings.Load(); s.State.NumSubjects >= manyKeys && s.Config.MaxMsgsPerSubject == 1 {
		return l.countMessages(ctx, scope)
	}

	count := bulk.KeyCount{Last: math.MaxUint64}
	filters, _ := scope.Filters()
	for _, filter := range filters {
		info, keys, err := l.b.api.CountSubjects(ctx, l.b.stream.Name, l.b.stream.Prefix+filter)
		if err != nil {
			return bulk.KeyCount{}, jsclient.AsBucketError(l.b.name, err)
		}
		count.Keys += keys
		count.Last = min(count.Last, info.State.LastSeq)
	}
	return count, nil
}

// manyKeys is the size of a bucket from which a count by a filter may hold up its writers for tens of milliseconds.
const manyKeys = 10_000

// countMessages counts the keys of a bucket without a history by a consumer, for which the server copies no subject.
// The consumer's replica may be behind. That makes the result too low, or hides a purge until the next count.
func (l bulkLog) countMessages(ctx context.Context, scope kv.Scope) (bulk.KeyCount, error) {
	st := l.b.stream
	ctx, cancel := st.Deadline(ctx)
	defer cancel()
	info, err := st.ReadSettings(ctx)
	if err != nil {
		return bulk.KeyCount{}, jsclient.AsBucketError(l.b.name, err)
	}
	state, err := st.API.CreateConsumer(ctx, info, st.NewConsumerConfig(&info.Config, scope, "all"))
	if err != nil {
		return bulk.KeyCount{}, jsclient.AsBucketError(l.b.name, err)
	}
	st.API.DiscardConsumer(st.Name, state.Name)
	return bulk.KeyCount{Keys: state.NumPending, Last: info.State.LastSeq}, nil
}

// countAllKeys takes the stream's own count, so the server visits only the reserved keys. One of those that is created
// just then makes the result too low, which passes for a purge and hides none.
func (l bulkLog) countAllKeys(ctx context.Context) (bulk.KeyCount, error) {
	prefix := l.b.stream.Prefix
	info, reserved, err := l.b.api.CountSubjects(ctx, l.b.stream.Name, prefix+"_fold.>")
	if err != nil {
		return bulk.KeyCount{}, jsclient.AsBucketError(l.b.name, err)
	}
	if slices.ContainsFunc(info.Config.Subjects, func(s string) bool { return !strings.HasPrefix(s, prefix) }) {
		return bulk.KeyCount{}, errForeignSubjects
	}

	keys := info.State.NumSubjects - min(info.State.NumSubjects, reserved)
	return bulk.KeyCount{Keys: keys, Last: info.State.LastSeq, IsAtLast: true}, nil
}

func (l bulkLog) VersionsIn(ctx context.Context, scope kv.Scope, revision uint64) iter.Seq2[kv.KeyVersion, error] {
	return l.b.VersionsIn(ctx, scope, revision)
}
