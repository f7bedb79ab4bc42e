// Package natsperm lists the subjects that the users of a bucket need, and ends a wait when nats-server denies one.
//
// The server sends no reply to a denied publish or subscription. It sends an error on the connection, which nats.go
// passes to the connection's error handler. This package puts its own handler in front of that one.
package natsperm

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/nats-io/nats.go"
)

// Error is a publish or a subscription that the server denied. It matches nats.ErrPermissionViolation.
type Error struct {
	Subject string
	// Subscribe is true for a subscription and false for a publish.
	Subscribe bool
	// Allow is the entry for the user's allow list: Subject, with a wildcard for the parts that change.
	Allow string
}

func (e *Error) verb() string {
	if e.Subscribe {
		return "subscribe"
	}
	return "publish"
}

func (e *Error) Error() string {
	return fmt.Sprintf("the NATS user has no permission to %s to %q", e.verb(), e.Subject)
}

func (e *Error) Unwrap() error { return nats.ErrPermissionViolation }

// Denied returns true. It identifies the error to packages that do not import nats.go.
func (e *Error) Denied() bool { return true }

// Hint returns advice for the operator.
func (e *Error) Hint() string {
	hint := fmt.Sprintf("allow %q in the %s permissions of the NATS user", e.Allow, e.verb())
	if e.Subscribe {
		hint += ", or connect with an inbox prefix that the user may subscribe to"
	}
	return hint
}

var (
	violation = regexp.MustCompile(`(Publish|Subscription) to ("(?:[^"\\]|\\.)*")`)
	// Consumers have random names, so a permission must end at the stream's name.
	consumerAPI = regexp.MustCompile(`^.*?\.CONSUMER\.(CREATE|INFO|DELETE|MSG\.NEXT)\.[^.]+\.`)
)

// parse returns the denial that err reports, or nil.
func parse(nc *nats.Conn, err error) *Error {
	if !errors.Is(err, nats.ErrPermissionViolation) {
		return nil
	}
	m := violation.FindStringSubmatch(err.Error())
	if m == nil {
		return nil
	}
	subject, err := strconv.Unquote(m[2])
	if err != nil {
		return nil
	}
	e := &Error{Subject: subject, Subscribe: m[1] == "Subscription", Allow: subject}
	if inboxes := parent(nc.NewInbox()); strings.HasPrefix(subject, inboxes) {
		e.Allow = inboxes + ">"
	} else if api := consumerAPI.FindString(subject); api != "" {
		e.Allow = api + ">"
	} else if strings.HasPrefix(subject, fleetPrefix) {
		e.Allow = parent(subject) + "*"
	}
	return e
}

// parent returns subject up to and including its last dot.
func parent(subject string) string { return subject[:strings.LastIndexByte(subject, '.')+1] }

// replies returns the subscription on which nc receives the replies to all its requests.
func replies(nc *nats.Conn) string { return parent(nc.NewRespInbox()) + "*" }

// DeniesReplies reports whether err, as passed to an error handler, denies the subscription for nc's replies. No
// request on nc gets a reply after that until nc reconnects.
func DeniesReplies(nc *nats.Conn, err error) bool {
	e := parse(nc, err)
	return e != nil && e.Subject == replies(nc)
}

// Request is nc.RequestMsgWithContext, but returns an *Error as soon as the server denies the subject or the
// subscription for replies. In the second case the server may have acted on the request.
func Request(ctx context.Context, nc *nats.Conn, msg *nats.Msg) (*nats.Msg, error) {
	return RequestWith(ctx, nc, msg, nc.RequestMsgWithContext)
}

// Requester sends a request and waits for the reply, as nats.Conn.RequestMsgWithContext does.
type Requester func(context.Context, *nats.Msg) (*nats.Msg, error)

// RequestWith is [Request] with a function that wraps nc.RequestMsgWithContext.
func RequestWith(ctx context.Context, nc *nats.Conn, msg *nats.Msg, request Requester) (*nats.Msg, error) {
	l := listenerOf(nc)
	ctx, stop := l.watch(ctx, []string{msg.Subject, l.replies})
	defer stop()
	if denied := l.repliesDenied(); denied != nil {
		return nil, denied
	}
	reply, err := request(ctx, msg)
	if errors.Is(err, nats.ErrNoResponders) {
		err = NoResponders(msg.Subject)
	}
	return reply, Cause(ctx, err)
}

// Watch returns a context that also ends when the server denies a publish or a subscription to one of the subjects,
// with an *Error as its cause. Call it before publishing or subscribing, and call stop when done.
func Watch(ctx context.Context, nc *nats.Conn, subjects ...string) (_ context.Context, stop func()) {
	return listenerOf(nc).watch(ctx, subjects)
}

// WatchQuietly is Watch, and acts like Expect until stop is called.
func WatchQuietly(ctx context.Context, nc *nats.Conn, subjects ...string) (_ context.Context, stop func()) {
	l := listenerOf(nc)
	ctx, unwatch := l.watch(ctx, subjects)
	l.quiet.Store(&subjects, subjects)
	return ctx, func() {
		unwatch()
		l.quiet.Delete(&subjects)
	}
}

// Expect keeps denials from the connection's own error handler from now on, if their subject contains one of the texts.
// It is for requests that a user need not have permitted.
func Expect(nc *nats.Conn, texts ...string) {
	listenerOf(nc).quiet.Store(strings.Join(texts, " "), texts)
}

// Cause returns the denial that ended ctx if there is one and err is not nil. Otherwise it returns err.
func Cause(ctx context.Context, err error) error {
	if denied, ok := context.Cause(ctx).(*Error); ok && err != nil {
		return denied
	}
	return err
}

// listener is the error handler of one connection.
type listener struct {
	nc      *nats.Conn
	next    nats.ErrHandler // the handler that the connection had before
	replies string
	local   sync.Map // see Local
	quiet   sync.Map // has the subjects of each call of WatchQuietly and Expect
	limit   resubscriber

	mu        sync.Mutex
	waits     map[*context.CancelCauseFunc][]string
	noReplies *Error // the server reports this once for each reconnect, so it is kept
	reconnect uint64 // the count of reconnects at which noReplies was reported
}

// Local returns a map that the users of one connection share, and that is freed with it. If the connection's owner sets
// another error handler, the map starts empty again.
func Local(nc *nats.Conn) *sync.Map { return &listenerOf(nc).local }

// lookup is passed to a listener's handler to get the listener.
type lookup struct{ found *listener }

func (*lookup) Error() string { return "listener lookup" }

// listenerOf returns nc's listener and installs one if needed. The connection's handler is the only reference to the
// listener, so both are freed together, and a handler that the owner sets later is wrapped again.
func listenerOf(nc *nats.Conn) *listener {
	if l := installed(nc, nc.ErrorHandler()); l != nil {
		return l
	}
	installing.Lock()
	defer installing.Unlock()
	next := nc.ErrorHandler()
	if l := installed(nc, next); l != nil {
		return l
	}
	l := &listener{nc: nc, next: next, replies: replies(nc), waits: map[*context.CancelCauseFunc][]string{}}
	nc.SetErrorHandler(l.handle)
	l.report(nc.LastError())
	return l
}

// installing makes reading and replacing a handler one step, which nats.go does not offer.
var installing sync.Mutex

// installed returns nc's listener if h is its handler, or nil. It never calls any other handler.
func installed(nc *nats.Conn, h nats.ErrHandler) *listener {
	if reflect.ValueOf(h).Pointer() != reflect.ValueOf((*listener)(nil).handle).Pointer() {
		return nil
	}
	var q lookup
	h(nc, nil, &q)
	if q.found.nc != nc { // the options were copied from another connection
		return nil
	}
	return q.found
}

func (l *listener) handle(nc *nats.Conn, sub *nats.Subscription, err error) {
	if q, ok := err.(*lookup); ok {
		q.found = l
		return
	}
	isQuiet := l.isQuiet(err) // before the report, after which a quiet watch may stop
	if nc == l.nc {
		l.report(err)
	}
	if l.next != nil && !isQuiet {
		l.next(nc, sub, err)
	}
}

func (l *listener) isQuiet(err error) (found bool) {
	denied := parse(l.nc, err)
	if denied == nil {
		return false
	}
	isPart := func(text string) bool { return strings.Contains(denied.Subject, text) }
	for _, texts := range l.quiet.Range {
		found = found || slices.ContainsFunc(texts.([]string), isPart)
	}
	return found
}

// report ends the waits that err denies.
func (l *listener) report(err error) {
	if errors.Is(err, nats.ErrMaxSubscriptionsExceeded) {
		l.limit.refused(l.nc)
	}
	denied := parse(l.nc, err)
	if denied == nil {
		return
	}
	reconnect := l.nc.Stats().Reconnects
	unmapped := inDomain(l.nc.ConnectedDomain(), denied.Subject)
	l.mu.Lock()
	defer l.mu.Unlock()
	if denied.Subject == l.replies {
		l.noReplies, l.reconnect = denied, reconnect
	}
	for cancel, subjects := range l.waits {
		if slices.Contains(subjects, denied.Subject) || !denied.Subscribe && slices.Contains(subjects, unmapped) {
			(*cancel)(denied)
		}
	}
}

func (l *listener) repliesDenied() *Error {
	l.mu.Lock()
	denied, reconnect := l.noReplies, l.reconnect
	l.mu.Unlock()
	if denied == nil || reconnect != l.nc.Stats().Reconnects {
		return nil
	}
	return denied
}

func (l *listener) watch(ctx context.Context, subjects []string) (context.Context, func()) {
	ctx, cancel := context.WithCancelCause(ctx)
	l.mu.Lock()
	defer l.mu.Unlock()
	l.waits[&cancel] = subjects
	return ctx, func() {
		cancel(nil)
		l.mu.Lock()
		defer l.mu.Unlock()
		delete(l.waits, &cancel)
	}
}
