package bucket

import "context"

type earlyPullKey struct{}

// OnEarlyPull returns a context for opening a watch. If the watch asks for its backlog before it is open, it calls
// notify. The server's replies to all later requests then queue behind that backlog.
func OnEarlyPull(ctx context.Context, notify func()) context.Context {
	return context.WithValue(ctx, earlyPullKey{}, notify)
}

// ReportEarlyPull calls the function that was given to OnEarlyPull, if there is one.
func ReportEarlyPull(ctx context.Context) {
	if notify, ok := ctx.Value(earlyPullKey{}).(func()); ok {
		notify()
	}
}
