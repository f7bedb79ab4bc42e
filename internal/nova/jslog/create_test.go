package jslog

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/nats/natsperm"
	"github.com/typedfold/fold/internal/nova"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
)

// TestInsist: a cluster's temporary refusals are retried within a bound, and permanent ones are not.
func TestInsist(t *testing.T) {
	for name, c := range map[string]struct {
		err   error
		fails int
		tries int
		want  error
	}{
		"no leader":       {&jetstream.APIError{Code: 503, ErrorCode: 10008}, 3, 4, nil},
		"no peers":        {&jetstream.APIError{Code: 400, ErrorCode: codeNoPeers}, 3, 4, nil},
		"leads no more":   {&jetstream.APIError{Code: 500, ErrorCode: codeNotLeader}, 1, 2, nil},
		"nobody listens":  {nats.ErrNoResponders, 5, 6, nil},
		"no answer":       {context.DeadlineExceeded, 2, 3, nil},
		"there already":   {jetstream.ErrStreamNameAlreadyInUse, 1, 1, jetstream.ErrStreamNameAlreadyInUse},
		"not permitted":   {&natsperm.Error{}, 1, 1, nats.ErrPermissionViolation},
		"busy for always": {&jetstream.APIError{Code: 503, ErrorCode: 10023}, 1 << 20, 0, ErrBusy},
	} {
		synctest.Test(t, func(t *testing.T) {
			began, tries := time.Now(), 0
			err := retryBusy(t.Context(), 0, func(context.Context) error {
				if tries++; tries <= c.fails {
					return c.err
				}
				return nil
			})
			if !errors.Is(err, c.want) || c.tries > 0 && tries != c.tries || time.Since(began) > createFor {
				t.Errorf("%s: %v after %d tries and %v", name, err, tries, time.Since(began))
			}
			if errors.Is(err, ErrMayExist) {
				t.Errorf("%s: every attempt was answered: %v", name, err)
			}
		})
	}
}

// TestInsistRemembersUnansweredAttempts: an unanswered attempt may have succeeded, whatever later attempts return.
func TestInsistRemembersUnansweredAttempts(t *testing.T) {
	busyNow := &jetstream.APIError{Code: 503, ErrorCode: 10008}
	for name, c := range map[string]struct {
		first, then error
		want        error
	}{
		"then busy":      {context.DeadlineExceeded, busyNow, ErrBusy},
		"then refused":   {nats.ErrTimeout, &jetstream.APIError{Code: 400, ErrorCode: 10052}, ErrMayExist},
		"then nobody":    {nats.ErrTimeout, nats.ErrNoResponders, ErrBusy},
		"and no other":   {nats.ErrConnectionClosed, nil, nats.ErrConnectionClosed},
		"behind a busy":  {busyNow, context.DeadlineExceeded, ErrBusy},
		"behind nothing": {nats.ErrNoResponders, nats.ErrDisconnected, nats.ErrDisconnected},
	} {
		synctest.Test(t, func(t *testing.T) {
			tries := 0
			err := retryBusy(t.Context(), 0, func(context.Context) error {
				if tries++; tries == 1 {
					return c.first
				}
				return c.then
			})
			if !errors.Is(err, c.want) || !errors.Is(err, ErrMayExist) {
				t.Errorf("%s: %v", name, err)
			}
		})
	}
}

// TestCreateTwice: the second of two creations, each of which makes a stream of its own, finds the first.
func TestCreateTwice(t *testing.T) {
	nc := connect(t, natstest.New(t).Connect)
	js, err := jetstream.New(nc)
	if err != nil {
		t.Fatal(err)
	}
	a := nova.Addr{Namespace: "demo", Stream: "events"}
	for i, want := range []error{nil, ErrExists} {
		if _, err := NewClient(nc, js, 0).Create(t.Context(), a, Config{}); !errors.Is(err, want) {
			t.Errorf("creation %d: %v", i, err)
		}
	}
}

// lateLeader answers the first update as a cluster's leader that has not applied the creation yet.
type lateLeader struct {
	jetstream.JetStream
	meanwhile func()
}

func (l *lateLeader) UpdateStream(ctx context.Context, c jetstream.StreamConfig) (jetstream.Stream, error) {
	if f := l.meanwhile; f != nil {
		l.meanwhile = nil
		f()
		return nil, jetstream.ErrStreamNotFound
	}
	return l.JetStream.UpdateStream(ctx, c)
}

func TestCreateWaitsForTheClustersLeader(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	nc, err := natstest.New(t).Connect()
	testkit.Must(t, err)
	defer nc.Close()
	js, err := jetstream.New(nc)
	testkit.Must(t, err)
	addr := nova.Addr{Namespace: "demo", Stream: "late"}
	testkit.Value(NewClient(nc, &lateLeader{js, func() {}}, 0).Create(ctx, addr, Config{}))

	a := nova.Addr{Namespace: "demo", Stream: "replaced"}
	replace := func() {
		testkit.Must(t, js.DeleteStream(ctx, StreamName(a)))
		testkit.Value(NewClient(nc, js, 0).Create(ctx, a, Config{}))
	}
	late := NewClient(nc, &lateLeader{js, replace}, 0)
	if _, err := late.Create(ctx, a, Config{}); !errors.Is(err, jetstream.ErrStreamNotFound) {
		t.Errorf("a stream that was replaced meanwhile: %v", err)
	}
}
