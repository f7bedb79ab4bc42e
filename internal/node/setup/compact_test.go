package setup

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
	"golang.org/x/sync/errgroup"

	"github.com/typedfold/fold/internal/kv/trim"
	"github.com/typedfold/fold/internal/sys/failure"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/natskv"
)

// shop is a bucket that a test fills with nats.go.
type shop struct {
	*testing.T
	*Bucket
}

// newShop creates the bucket, in memory unless change sets another storage.
func newShop(t *testing.T, nc *nats.Conn, change func(*config)) shop {
	t.Cleanup(nc.Close)
	s := shop{t, Of(testkit.Value(jetstream.New(nc)), "shop")}

	c := config{
		Name: s.stream, Subjects: []string{"$KV.shop.>"}, Storage: jetstream.MemoryStorage,
		MaxMsgsPerSubject: 1, Discard: jetstream.DiscardNew, AllowRollup: true, DenyDelete: true,
	}
	if change != nil {
		change(&c)
	}

	testkit.Retry(t, func() error {
		_, err := s.js.CreateStream(testkit.Context(t), c)
		return err
	})
	return s
}

// inShop runs a test on virtual time.
func inShop(t *testing.T, change func(*config), test func(shop)) {
	natstest.Virtual(t, func(t *testing.T) { test(newShop(t, testkit.Value(natstest.New(t).Connect()), change)) })
}

func (s shop) publish(key, operation string) error {
	m := nats.NewMsg("$KV.shop." + key)
	if operation == "" {
		m.Data = []byte("value")
	} else {
		m.Header.Set("KV-Operation", operation)
	}

	_, err := s.js.PublishMsg(testkit.Context(s), m)
	return err
}

// write sends an operation, or a value for "", to n keys with a prefix.
func (s shop) write(prefix string, n int, operation string) {
	s.Helper()
	var g errgroup.Group
	g.SetLimit(16)
	for i := range n {
		g.Go(func() error { return s.publish(fmt.Sprint(prefix, ".", i), operation) })
	}
	testkit.Must(s, g.Wait())
}

// churn writes and deletes n keys with a prefix.
func (s shop) churn(prefix string, n int) {
	s.Helper()
	s.write(prefix, n, "")
	s.write(prefix, n, "DEL")
}

func (s shop) bound() *natskv.Bucket {
	return testkit.Value(natskv.Bind(testkit.Context(s), s.js, s.name, natskv.BucketConfig{}))
}

func (s shop) state() trim.Bucket {
	return testkit.Value(s.bound().Trimmer().LocalState(testkit.Context(s)))
}

// contents describes the keys that are not fold's own.
func (s shop) contents() (string, error) {
	var rows, markers int
	bound, err := natskv.Bind(testkit.Context(s), s.js, s.name, natskv.BucketConfig{})
	if err != nil {
		return "", err
	}

	for k, err := range bound.LastVersions(testkit.Context(s), kv.AllKeys()) {
		switch {
		case err != nil:
			return "", err
		case kv.Reserved(k.Key):
		case k.Op == kv.OpPut:
			rows++
		default:
			markers++
		}
	}
	return fmt.Sprintf("%d rows, %d markers", rows, markers), nil
}

func (s shop) want(want string) {
	s.Helper()
	if got, err := s.contents(); got != want {
		s.Fatalf("the bucket has %s (%v), want %s", got, err, want)
	}
}

func (s shop) compact(wantRemoved uint64) CompactReport {
	s.Helper()
	r, err := s.Compact(testkit.Context(s), CompactOptions{OlderThan: time.Minute})
	if err != nil || r.Removed != wantRemoved {
		s.Fatalf("got %+v, %v; want %d removed", r, err, wantRemoved)
	}
	return r
}

func (s shop) edit(changes map[string]any) {
	s.Helper()
	testkit.Must(s, s.update(testkit.Context(s), changes))
}

func TestCompactRemovesOnlyOldMarkers(t *testing.T) {
	for _, history := range []int64{1, 5} {
		t.Run(fmt.Sprint("history ", history), func(t *testing.T) {
			inShop(t, func(c *config) { c.MaxMsgsPerSubject = history }, func(s shop) {
				s.churn("gone", 30)
				s.churn("back", 3)
				s.write("back", 3, "")
				s.write("unwritten", 2, "DEL")
				s.write("_fold.check", 1, "DEL")
				time.Sleep(2 * time.Minute)
				s.churn("recent", 4)

				r := s.compact(32)
				if r.Markers != 32 || r.NewerMarkers != 4 || r.BytesAfter >= r.BytesBefore {
					s.Errorf("got %+v, want 32 old markers, 4 newer ones and a smaller bucket", r)
				}
				s.want("3 rows, 4 markers")
				if _, err := s.bound().Entry(testkit.Context(s), kv.CheckKey(0)); err != nil {
					s.Errorf("fold's own marker is gone: %v", err)
				}
				if got, want := s.state().Early, (trim.Record{UpTo: 71}); got != want {
					s.Errorf("the record is %+v, want %+v", got, want)
				}

				last := s.state().Last
				s.compact(0)
				if got := s.state().Last; got != last {
					s.Errorf("a run with nothing to do moved the head from %d to %d", last, got)
				}
			})
		})
	}
}

func TestCompactKeepsPurgeMarkersUnlessAsked(t *testing.T) {
	inShop(t, nil, func(s shop) {
		s.write("revoked", 3, "PURGE")
		s.churn("gone", 5)
		time.Sleep(2 * time.Minute)
		s.write("recent", 1, "PURGE")

		if r := s.compact(5); r.Markers != 5 || r.NewerMarkers != 0 || r.KeptPurgeMarkers != 4 {
			s.Errorf("got %+v, want 5 old markers and 4 kept ones", r)
		}
		s.want("0 rows, 4 markers")

		r, err := s.Compact(testkit.Context(s), CompactOptions{OlderThan: time.Minute, IncludePurges: true})
		if err != nil || r.Removed != 3 || r.NewerMarkers != 1 || r.KeptPurgeMarkers != 0 {
			s.Errorf("got %+v, %v; want 3 removed markers and a newer one", r, err)
		}
		s.want("0 rows, 1 markers")
	})
}

func TestCompactKeepsRowsThatAreWrittenAfterTheListing(t *testing.T) {
	inShop(t, nil, func(s shop) {
		s.churn("gone", 3)
		time.Sleep(2 * time.Minute)

		c := testkit.Value(s.PlanCompaction(testkit.Context(s), CompactOptions{OlderThan: time.Minute}))
		var listed []kv.KeyVersion
		for k, err := range c.bound.LastVersions(testkit.Context(s), kv.AllKeys()) {
			testkit.Must(s, err)
			listed = append(listed, k)
		}
		testkit.Must(s, c.prepareRound(testkit.Context(s)))

		s.write("gone", 2, "")
		s.write("gone", 1, "DEL")
		testkit.Must(s, c.finishRound(testkit.Context(s), listed))
		s.want("1 rows, 1 markers")
	})
}

func TestCompactAFullBucket(t *testing.T) {
	for _, limit := range []string{"max_bytes", "max_msgs"} {
		for _, discard := range []jetstream.DiscardPolicy{jetstream.DiscardNew, jetstream.DiscardOld} {
			t.Run(fmt.Sprint(limit, " ", discard), func(t *testing.T) {
				inShop(t, func(c *config) { c.Discard = discard }, func(s shop) {
					s.write("row", 5, "")
					s.churn("gone", 200)
					used := s.state().Size
					full := map[string]uint64{"max_bytes": used.Bytes, "max_msgs": used.Messages}
					s.edit(map[string]any{limit: full[limit]})
					time.Sleep(2 * time.Minute)

					s.compact(200)
					s.want("5 rows, 0 markers")
					if state := s.state(); state.Early.UpTo != 405 || state.TooSmall(s.name) != nil {
						s.Errorf("got %+v, want a record up to 405 that does not call the bucket too small", state)
					}
				})
			})
		}
	}
}

func TestCompactKeepsACleanersLaterRecord(t *testing.T) {
	inShop(t, func(c *config) { c.MaxBytes = 1 << 20 }, func(s shop) {
		s.churn("gone", 10)
		time.Sleep(2 * time.Minute)
		s.churn("recent", 1)
		record := trim.Record{UpTo: 22, Limit: s.state().Limit}
		testkit.Must(s, s.bound().Trimmer().Record(testkit.Context(s), record))

		s.compact(10)
		if state := s.state(); state.Early != record || state.TooSmall(s.name) == nil {
			s.Errorf("got %+v, want the cleaner's record %+v", state, record)
		}
	})
}

func TestCompactCanBeInterrupted(t *testing.T) {
	inShop(t, nil, func(s shop) {
		s.write("gone", roundMarkers+10, "DEL")
		time.Sleep(2 * time.Minute)

		ctx, interrupt := context.WithCancel(testkit.Context(s))
		defer interrupt()
		r, err := s.Compact(ctx, CompactOptions{OlderThan: time.Minute, Progress: func(r CompactReport) {
			if r.Removed > 0 {
				interrupt()
			}
		}})
		if !errors.Is(err, context.Canceled) || r.Removed != roundMarkers {
			s.Fatalf("got %+v, %v; want an interruption after one round", r, err)
		}

		time.Sleep(2 * trim.Life)
		s.compact(10)
		s.want("0 rows, 0 markers")

		if age := s.state().EarlyAge; age >= trim.Life {
			s.Errorf("the record is %v old after the second run, want a new one", age)
		}
	})
}

func TestCompactStopsInARecreatedBucket(t *testing.T) {
	inShop(t, nil, func(s shop) {
		s.churn("gone", 3)
		time.Sleep(2 * time.Minute)
		c := testkit.Value(s.PlanCompaction(testkit.Context(s), CompactOptions{OlderThan: time.Minute}))

		testkit.Must(s, s.js.DeleteStream(testkit.Context(s), s.stream))
		testkit.Value(s.js.CreateStream(testkit.Context(s), c.planned.Config))
		s.write("gone", 9, "")

		if err := c.Do(testkit.Context(s)); !errors.Is(err, errRecreated) {
			s.Errorf("got %v, want %v", err, errRecreated)
		}
		s.want("9 rows, 0 markers")
	})
}

func TestCompactRefuses(t *testing.T) {
	for want, change := range map[string]func(*config){
		"a crash of the server": func(c *config) { c.Storage = jetstream.FileStorage },
		"allows no purges":      func(c *config) { c.DenyPurge, c.AllowRollup = true, false },
		"sources other streams": func(c *config) {
			keys := []jetstream.SubjectTransformConfig{{Source: "$KV.other.>", Destination: "$KV.shop.>"}}
			c.Sources = []*jetstream.StreamSource{{Name: "KV_other", SubjectTransforms: keys}}
		},
	} {
		t.Run(want, func(t *testing.T) {
			inShop(t, change, func(s shop) {
				s.churn("gone", 50)
				s.edit(map[string]any{"max_msgs": 50})
				time.Sleep(2 * time.Minute)

				_, err := s.Compact(testkit.Context(s), CompactOptions{OlderThan: time.Minute})
				if err == nil || !strings.Contains(err.Error(), want) {
					s.Errorf("got %v, want an error with %q", err, want)
				}
				s.want("0 rows, 50 markers")

				_, full := s.bound().Put(testkit.Context(s), "new", []byte("v"), kv.PutOptions{})
				for _, hint := range []string{failure.Hint(err), failure.Hint(full), s.markersNote().Hint} {
					if hint == "" || strings.Contains(hint, "fold bucket compact") {
						s.Errorf("got the hint %q, want one without the command that refuses", hint)
					}
				}
			})
		})
	}
}

func TestCompactAMirror(t *testing.T) {
	inShop(t, nil, func(s shop) {
		s.write("row", 2, "")
		s.churn("gone", 20)
		site := Of(s.js, "site")
		inMemory := Wanted{Settings: Settings{"storage": "memory"}}
		testkit.Value(site.Create(testkit.Context(s), inMemory, MirrorOf("shop", "")))
		time.Sleep(2 * time.Minute)

		s.compact(20)
		mirror := shop{s.T, site}
		mirror.want("2 rows, 20 markers")
		mirror.compact(20)
		mirror.want("2 rows, 0 markers")
	})
}

// TestServersKeepACompactionThroughACrash has three replicas. One would bring the deleted rows back.
func TestServersKeepACompactionThroughACrash(t *testing.T) {
	testkit.Long(t)
	natstest.EachVersion(t, func(t *testing.T, v natstest.Version) {
		t.Parallel()
		servers := natstest.NewProcesses(t, v, 3, "")
		nc := testkit.Value(natstest.Connect(servers.URL(), nats.MaxReconnects(-1)))
		s := newShop(t, nc, func(c *config) { c.Storage, c.Replicas = jetstream.FileStorage, 3 })
		s.write("row", 20, "")
		s.churn("gone", 300)

		testkit.Retry(t, func() error {
			r, err := s.Compact(testkit.Context(t), CompactOptions{OlderThan: LeastMarkerAge})
			if err == nil && r.NewerMarkers > 0 {
				return fmt.Errorf("%d markers are too new", r.NewerMarkers)
			}
			return err
		})
		s.want("20 rows, 0 markers")
		compacted := s.state()

		for _, p := range servers {
			p.Kill()
		}
		testkit.Must(t, servers.RestartAll(v, s.stream))

		// Only the leader answers, so each server takes its turn.
		seen := map[string]bool{}
		testkit.Retry(t, func() error {
			info, err := s.info(testkit.Context(t))
			if err != nil || info == nil || !replicated(info) {
				return fmt.Errorf("the bucket is not back: %v", err)
			}
			if got, want := info.State.Msgs, compacted.Size.Messages; got != want {
				return fmt.Errorf("%s has %d messages, want %d", info.Cluster.Leader, got, want)
			}

			seen[info.Cluster.Leader] = true
			if len(seen) == len(servers) {
				return nil
			}
			err = s.request(testkit.Context(t), "STREAM.LEADER.STEPDOWN."+s.stream, nil, nil)
			return errors.Join(fmt.Errorf("only %v have led", seen), err)
		})
	})
}
