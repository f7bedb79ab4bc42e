package kvwatch

import (
	"context"
	"slices"
	"strings"

	"github.com/nats-io/nats.go/jetstream"
	"golang.org/x/sync/errgroup"

	"github.com/typedfold/fold/internal/nats/jsclient"
	"github.com/typedfold/fold/runtime/kv"
)

// This file finds a rewound log under a scope, whose cursor passes messages that no sample describes:
//
//	revision 7   acme.a = 1     the last message that the node has received
//	revision 8   globex.a = 1   ◄ the cursor; the server then loses this write
//	revision 8   acme.a = 2     the number is used again
//
// The sample of revision 7 still matches. But the node has passed revision 8 because it was not in scope, and now it
// is.

const (
	// maxScopeReads bounds the reads for one filter that is wider than the scope.
	maxScopeReads = 8
	// maxScopeConsumers bounds the filters of a check that needs a consumer for each. A whole fleet makes it at once.
	maxScopeConsumers = 8
	// concurrentScopeReads bounds the filters that are read at once.
	concurrentScopeReads = 8
)

// passedOwnMessage reports whether the log has a message in scope that the cursor has passed without receiving it.
func (src *Source) passedOwnMessage(ctx context.Context, req kv.OpenRequest, log *jetstream.StreamInfo) (bool, error) {
	var received uint64
	for _, s := range req.Known.Samples {
		received = max(received, s.Revision)
	}
	if !req.Known.SampledLast || req.Scope.IsAll() || received >= req.After.Revision() {
		return false, nil
	}

	filters, _ := req.Scope.Filters()
	if len(filters) > maxScopeConsumers && src.stream.UnseenMayBeLarge(log) {
		return false, nil
	}

	found := make([]bool, len(filters))
	reads, ctx := errgroup.WithContext(ctx)
	reads.SetLimit(concurrentScopeReads)
	for i, filter := range filters {
		reads.Go(func() (err error) {
			found[i], err = src.hasInScope(ctx, req, filter, received, log)
			return err
		})
	}

	err := reads.Wait()
	if slices.Contains(found, true) {
		return true, nil
	}
	return false, err
}

// hasInScope reports whether a filter matches a message in scope after a revision, up to the cursor.
func (src *Source) hasInScope(
	ctx context.Context, req kv.OpenRequest, filter string, after uint64, log *jetstream.StreamInfo,
) (bool, error) {
	st := src.stream
	for range maxScopeReads {
		msg, ok, err := st.ReadUnseen(ctx, jsclient.MsgGetRequest{Seq: after + 1, NextFor: st.Prefix + filter}, log)
		if err != nil || !ok || msg.Seq > req.After.Revision() {
			return false, err
		}

		key := strings.TrimPrefix(msg.Subject, st.Prefix)
		if req.Scope.Contains(key) && !kv.Reserved(key) {
			return true, nil
		}
		after = msg.Seq
	}
	return false, nil
}
