package natskv_test

import (
	"errors"
	"testing"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/natskv"
)

func renamed(from, to string) *jetstream.StreamSource {
	return &jetstream.StreamSource{Name: "KV_b", SubjectTransforms: []jetstream.SubjectTransformConfig{{Source: from, Destination: to}}}
}

func TestServersCopyBuckets(t *testing.T) {
	t.Parallel()
	type (
		stream  = jetstream.StreamConfig
		sources = []*jetstream.StreamSource
	)
	own, plain := []string{"$KV.m.>"}, &jetstream.StreamSource{Name: "KV_b"}
	natstest.EachVersion(t, func(t *testing.T, v natstest.Version) {
		t.Parallel()
		for name, c := range map[string]struct {
			stream      stream
			key         string // under which the origin's eu.a is read
			open, write string // the setting that refuses it
		}{
			"mirror":             {stream: stream{Mirror: plain}, key: "eu.a"},
			"filtered mirror":    {stream: stream{Mirror: &jetstream.StreamSource{Name: "KV_b", FilterSubject: "$KV.b.eu.>"}}, key: "eu.a"},
			"mirror of a mirror": {stream: stream{Mirror: &jetstream.StreamSource{Name: "KV_between"}}, key: "eu.a"},
			"own name":           {stream: stream{Mirror: renamed("$KV.b.eu.*", "$KV.m.eu.{{wildcard(1)}}")}, key: "eu.a"},
			"other keys":         {stream: stream{Mirror: renamed("$KV.b.eu.>", "$KV.m.>")}, key: "a", write: "Mirror"},
			"no keys":            {stream: stream{Mirror: renamed("$KV.b.>", "copy.>")}, open: "Mirror"},
			"source":             {stream: stream{Subjects: own, Sources: sources{renamed("$KV.b.>", "$KV.m.>")}}, key: "eu.a"},
			"source alone":       {stream: stream{Sources: sources{plain}}, key: "eu.a", write: "Sources"},
			"two prefixes":       {stream: stream{Subjects: own, Sources: sources{plain}}, open: "Sources"},
			"other subjects":     {stream: stream{Subjects: []string{"orders.>"}}, open: "Subjects"},
			"transform away":     {stream: stream{Subjects: own, SubjectTransform: &jetstream.SubjectTransformConfig{Source: own[0], Destination: "x.>"}}, open: "SubjectTransform"},
		} {
			t.Run(name, func(t *testing.T) {
				ctx, r := testkit.Context(t), rigOn(t, natskv.ConnectOptions{URL: natstest.NewProcess(t, v, "").URL()}, natskv.BucketConfig{})
				c.stream.Name = "KV_m"
				for _, s := range []stream{{Name: "KV_between", Mirror: plain}, c.stream} {
					s.MaxMsgsPerSubject = 1
					_, err := r.js.CreateStream(ctx, s)
					wantErr(t, err, nil)
				}
				early, err := natskv.Bind(ctx, r.js, "m", natskv.BucketConfig{})
				if c.open != "" {
					wantUnsupported(t, err, c.open)
					return
				}
				wantErr(t, err, nil)
				arrives := func(key string) {
					testkit.Eventually(t, "the mirror has the key", func() bool {
						_, err := early.Get(ctx, key)
						if !errors.Is(err, kv.ErrKeyNotFound) {
							wantErr(t, err, nil)
						}
						return err == nil
					})
				}
				r.put(t, "eu.a", "1")
				arrives(c.key)
				r.bucket, err = natskv.Bind(ctx, r.js, "m", natskv.BucketConfig{})
				wantErr(t, err, nil)
				if got := r.watch(t, kv.OpenRequest{}).until(t, 1).text(); got != c.key+"=1@1 put" {
					t.Errorf("watched %q", got)
				}
				_, err = r.bucket.Put(ctx, "eu.b", nil, kv.PutOptions{})
				if c.write != "" {
					wantUnsupported(t, err, c.write)
					return
				}
				wantErr(t, err, nil)
				arrives("eu.b")
			})
		}
	})
}

func TestOriginDecidesWritesThroughAMirror(t *testing.T) {
	ctx, r := testkit.Context(t), newRig(t, natskv.BucketConfig{})
	_, err := r.js.CreateStream(ctx, jetstream.StreamConfig{Name: "KV_m", Mirror: renamed("$KV.b.eu.>", "$KV.m.eu.>")})
	wantErr(t, err, nil)
	m, err := natskv.Bind(ctx, r.js, "m", natskv.BucketConfig{})
	wantErr(t, err, nil)
	r.put(t, "us.a", "1")
	_, err = m.Create(ctx, "us.a", nil, kv.PutOptions{})
	wantErr(t, err, kv.ErrKeyExists)
	_, err = r.bucket.InstallFence(ctx, "owner")
	wantErr(t, err, nil)
	record, err := m.FenceRecord(ctx)
	wantErr(t, err, nil)
	_, err = m.Create(ctx, "eu.a", nil, kv.PutOptions{Fence: record.Revision})
	wantErr(t, err, nil)
}
