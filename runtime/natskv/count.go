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
