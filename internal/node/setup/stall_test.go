package setup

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

// newSite creates a mirror of the bucket that has room for three messages.
func (s shop) newSite(filter string) shop {
	site := shop{s.T, Of(s.js, "site")}
	c := site.mirrorConfig(MirrorOf(s.name, ""), &testkit.Value(s.info(testkit.Context(s))).Config)
	c.Mirror.FilterSubject = filter
	c.MaxMsgs = 3
	testkit.Must(s, site.createMirror(testkit.Context(s), c, nil))
	return site
}

func (s shop) awaitRevision(want uint64) {
	s.Helper()
	testkit.Retry(s, func() error {
		info, err := s.info(testkit.Context(s))
		if err == nil && info != nil && info.State.LastSeq == want {
			return nil
		}
		return fmt.Errorf("got %+v, %v; want revision %d", info, err, want)
	})
}

// wantStall checks what fold bucket check says of a mirror.
func (s shop) wantStall(want bool) {
	s.Helper()
	ctx := testkit.Context(s)

	r := testkit.Value(s.Check(ctx, Wanted{}))
	got := slices.ContainsFunc(r.Findings, func(f Finding) bool { return f.Topic == stallTopic })
	if got != want || r.Has(Unchecked) {
		s.Errorf("the check finds %+v, want a stall: %v", r.Findings, want)
	}
}

func TestStallOutlastsARaisedLimit(t *testing.T) {
	inShop(t, nil, func(s shop) {
		site := s.newSite("")
		s.write("row", 4, "")
		site.awaitRevision(3)
		site.wantStall(true)

		site.edit(map[string]any{"max_msgs": -1})
		site.wantStall(true)

		// The server stores this in place of the write that it has refused.
		s.write("next", 1, "")
		site.awaitRevision(4)
		r := testkit.Value(site.Check(testkit.Context(s), Wanted{}))
		if !slices.ContainsFunc(r.Findings, func(f Finding) bool { return strings.Contains(f.Text, "has diverged") }) {
			s.Errorf("got %+v, want a mirror that has diverged", r.Findings)
		}
	})
}

func TestStallIgnoresWhatAFilterLeavesOut(t *testing.T) {
	inShop(t, nil, func(s shop) {
		site := s.newSite("$KV.shop.row.>")
		s.write("row", 3, "")
		site.awaitRevision(3)
		s.write("other", 2, "")
		site.wantStall(false)

		s.write("row.more", 1, "")
		time.Sleep(time.Minute)
		site.wantStall(true)
	})
}

func TestServersEndAStallWithARestart(t *testing.T) {
	testkit.Long(t)
	natstest.EachVersion(t, func(t *testing.T, v natstest.Version) {
		t.Parallel()
		server := natstest.NewProcess(t, v, "")
		nc := testkit.Value(natstest.Connect(server.URL(), nats.MaxReconnects(-1)))
		s := newShop(t, nc, func(c *config) { c.Storage = jetstream.FileStorage })

		site := s.newSite("")
		s.write("row", 4, "")
		site.awaitRevision(3)
		site.wantStall(true)

		site.edit(map[string]any{"max_msgs": -1})
		server.Kill()
		testkit.Must(t, server.Restart(v))

		site.awaitRevision(4)
		site.want("4 rows, 0 markers")
		site.wantStall(false)
	})
}
