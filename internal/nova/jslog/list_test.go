package jslog

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
)

func TestPagesHaveEachStreamOnceBesideChanges(t *testing.T) {
	for _, change := range []int{0, 1, 300, -1, -pageOverlap, -200, -590} {
		var names []string
		for i := range 600 {
			names = append(names, fmt.Sprintf("s%03d", i))
		}
		want := names[max(-change, 0):]

		pages := 0
		got := testkit.Value(allPages(func(offset int) (map[string]string, int, error) {
			if pages++; pages == 2 {
				names = want
				for i := range change {
					names = append([]string{fmt.Sprint("new", 999-i)}, names...)
				}
			}
			if pages > 10 {
				t.Fatalf("%+d streams: got over 10 requests", change)
			}

			page := map[string]string{}
			for i := offset; i < min(offset+256, len(names)); i++ {
				page[names[i]] = names[i]
			}
			return page, len(names), nil
		}))

		got = slices.DeleteFunc(got, func(name string) bool { return name < want[0] })
		if !slices.Equal(got, want) {
			t.Errorf("%+d streams after the first page: got %v, want %v", change, got, want)
		}
	}
}

func TestListMarksStreamsWithoutALeader(t *testing.T) {
	const (
		created  = `"created":"1999-01-01T00:00:00Z",`
		led      = `{` + created + `"config":{"name":"NOVA=n=led"},"cluster":{"name":"hub","leader":"s1"}}`
		follower = `{` + created + `"config":{"name":"NOVA=n=follower"},"cluster":{"name":"hub"}}`
		down     = `{` + created + `"config":{"name":"NOVA=n=down"},"cluster":{"name":"hub"}}`
	)
	replies := map[string]string{
		"LIST": `{"total":4,"missing":["NOVA=n=down","NOVA=n=silent"],"streams":[` +
			strings.Join([]string{down, follower, follower, led}, ",") + `]}`,
		"NAMES": `{"total":5,"streams":["NOVA=n=down","NOVA=n=follower","NOVA=n=gone","NOVA=n=led","NOVA=n=silent"]}`,

		"INFO.NOVA=n=down":     `{"error":{"code":500,"err_code":10118}}`,
		"INFO.NOVA=n=follower": follower,
		"INFO.NOVA=n=gone":     `{"error":{"code":404,"err_code":10059}}`,
		"INFO.NOVA=n=led":      led,
	}

	for name, options := range map[string]natstest.Options{"pages": {}, "names": {MaxPayload: leafPayload}} {
		t.Run(name, func(t *testing.T) {
			natstest.Virtual(t, func(t *testing.T) {
				nc := connect(t, natstest.New(t, options).Connect)
				testkit.Value(nc.Subscribe("hub.STREAM.>", func(m *nats.Msg) {
					if reply, ok := replies[strings.TrimPrefix(m.Subject, "hub.STREAM.")]; ok {
						_ = m.Respond([]byte(reply))
					}
				}))
				c := NewClient(nc, testkit.Value(jetstream.NewWithAPIPrefix(nc, "hub")), 0)

				var got []string
				began := time.Now()
				for _, d := range testkit.Value(c.List(testkit.Context(t), "")) {
					got = append(got, fmt.Sprint(d.Addr.Stream, " ", d.Unavailable))

					answered := d.Addr.Stream != "silent" && (d.Addr.Stream != "down" || name == "pages")
					switch {
					case answered && d.Created.Year() != 1999:
						t.Errorf("%s was created at %v, want the server's answer of 1999", d.Addr, d.Created)
					case !answered && (d.Created.Before(began) || d.Created.After(time.Now())):
						t.Errorf("%s was created at %v, want the time of the listing, %v", d.Addr, d.Created, began)
					}
				}
				want := []string{"down true", "follower true", "led false", "silent true"}
				if !slices.Equal(got, want) {
					t.Errorf("got %q, want %q", got, want)
				}
			})
		})
	}
}
