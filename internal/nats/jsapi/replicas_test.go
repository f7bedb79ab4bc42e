package jsapi

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
)

func noPeers(reasons string) *jetstream.APIError {
	return &jetstream.APIError{ErrorCode: codeNoPeers, Description: "no suitable peers for placement" + reasons}
}

// refusing returns a creation on a cluster that refuses three replicas for some time, and records what it creates.
func refusing(refusal *jetstream.APIError, during time.Duration, created *jetstream.StreamConfig) Creation {
	began := time.Now()
	return Creation{
		Prefix: "elsewhere.",
		Create: func(c jetstream.StreamConfig) error {
			if c.Replicas > 1 && time.Since(began) < during {
				return refusal
			}
			*created = c
			return nil
		},
		Refusal: func(err error) *jetstream.APIError {
			e, _ := errors.AsType[*jetstream.APIError](err)
			return e
		},
	}
}

func TestACreationWaitsOnlyForServersThatMayCome(t *testing.T) {
	electing := &jetstream.APIError{ErrorCode: codeClusterUnavailable}
	for _, c := range []struct {
		name             string
		refusal          *jetstream.APIError
		during, deadline time.Duration
		want             string
	}{
		{"a late server", noPeers(""), 3 * time.Second, 0, "3 replicas after 3s"},
		{"a server that returns", noPeers(", peer offline"), 14 * time.Second, 0, "3 replicas after 14s"},
		{"an election", electing, time.Second, 0, "3 replicas after 1s"},
		{"no leader", electing, time.Hour, 0, "0 replicas after 15s"},
		{"two servers", noPeers(""), time.Hour, 0, "1 replicas after 15s, marked"},
		{"a short deadline", noPeers(""), time.Hour, 10 * time.Second, "1 replicas after 5s, marked"},
		{"a server that is down", noPeers(", peer offline"), time.Hour, 0, "0 replicas after 15s, down"},
		{"no room", noPeers(", insufficient storage"), time.Hour, 0, "1 replicas after 0s"},
		{"no tags", noPeers(", tags not matched ['ssd']"), time.Hour, 0, "1 replicas after 0s"},
		{"both", noPeers(", peer offline, server tag not unique"), time.Hour, 0, "1 replicas after 15s, marked"},
		{"another refusal", &jetstream.APIError{ErrorCode: 10074}, time.Hour, 0, "1 replicas after 0s"},
	} {
		synctest.Test(t, func(t *testing.T) {
			var created jetstream.StreamConfig
			began, creation := time.Now(), refusing(c.refusal, c.during, &created)
			creation.Deadline = began.Add(c.deadline)
			err := creation.Run(t.Context(), jetstream.StreamConfig{})

			got := fmt.Sprintf("%d replicas after %v", created.Replicas, time.Since(began))
			if created.Metadata[FallbackMark] != "" {
				got += ", marked"
			}
			if errors.As(err, new(*ServerDownError)) {
				got += ", down"
			}
			if got != c.want || (err == nil) != (created.Replicas > 0) {
				t.Errorf("%s: got %s (%v), want %s", c.name, got, err, c.want)
			}
		})
	}
}

func TestANamedServerThatIsDownIsEvidenceOfAThird(t *testing.T) {
	a, b, c := natstest.New(t).URL(), natstest.New(t).URL(), natstest.New(t).URL()
	down := "nats://" + natstest.FreeAddr(t)
	for urls, want := range map[[3]string]bool{{a, b, down}: true, {a, b, c}: false, {a, down}: false} {
		nc := testkit.Value(nats.Connect(strings.Join(urls[:], ",")))
		defer nc.Close()
		creation := refusing(noPeers(""), time.Hour, new(jetstream.StreamConfig))
		creation.Conn, creation.Prefix = nc, jetstream.DefaultAPIPrefix
		creation.Deadline = time.Now().Add(100 * time.Millisecond)
		err := creation.Run(testkit.Context(t), jetstream.StreamConfig{})
		if got := errors.As(err, new(*ServerDownError)); got != want {
			t.Errorf("with %v: got %v, want a server that is down: %t", urls, err, want)
		}
	}
}

func TestFormatOfTheFallbackMark(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var created jetstream.StreamConfig
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		testkit.Must(t, refusing(noPeers(""), time.Hour, &created).Run(ctx, jetstream.StreamConfig{}))
		testkit.Released(t, "the mark of a fallback", fmt.Sprint(created.Metadata), "map[fold.wanted_replicas:3]")
	})
}
