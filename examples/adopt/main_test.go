package main

import (
	"errors"
	"io"
	"os"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/examples/adopt/after"
	"github.com/typedfold/fold/examples/adopt/before"
	"github.com/typedfold/fold/examples/internal/exampletest"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/runtime/natskv"
)

const guide = "../../docs/guides/adopting.md"

func connect(t *testing.T, url string) jetstream.JetStream {
	nc := testkit.Value(nats.Connect(url, nats.Timeout(testkit.Patience)))
	t.Cleanup(nc.Close)
	return testkit.Value(jetstream.New(nc))
}

// hydrated returns the bucket and a new fold of it.
func hydrated(t *testing.T, js jetstream.JetStream) (*natskv.Bucket, *after.DB) {
	ctx := testkit.Within(t, 5*time.Minute)
	bucket := testkit.Value(natskv.Bind(ctx, js, bucketName, natskv.BucketConfig{}))
	next := testkit.Value(after.Follow(ctx, js.Conn(), t.TempDir()))
	t.Cleanup(func() { _ = next.Close() })
	return bucket, testkit.Value(next, next.WaitHydrated(ctx))
}

func TestGuideShowsTheCodeAndItsOutput(t *testing.T) {
	var out strings.Builder
	if err := (config{}).run(testkit.Within(t, 5*time.Minute), &out, io.Discard); !errors.Is(err, errDiffer) {
		t.Errorf("got %v", err)
	}
	_, afterImports, found := strings.Cut(string(testkit.Value(os.ReadFile("after/flags.go"))), "\n)\n")
	if !found {
		t.Fatal("after/flags.go has no block of imports")
	}
	texts := []string{out.String(), afterImports, string(testkit.Value(os.ReadFile("proto/flags/v1/flags.proto")))}
	for _, text := range texts {
		if _, rest, _ := strings.Cut(text, "\n"); !strings.Contains(string(testkit.Value(os.ReadFile(guide))), rest+"```") {
			t.Errorf("the guide does not show\n%s", rest)
		}
	}
}

func TestReportsFollowTheBucket(t *testing.T) {
	ctx, cmd := testkit.Within(t, 5*time.Minute), exampletest.Start(t, config{every: 10 * time.Millisecond}.run)
	url := cmd.Printed(t, regexp.MustCompile(`NATS_URL=(.*)\n`))[1]
	bucket := testkit.Value(connect(t, url).KeyValue(ctx, bucketName))
	for _, step := range []struct{ key, value, want string }{
		{"flag.billing.retry", `{"enabled": true}`, "revision 4: 3 equal, 0 different, 0 rejected"},
		{"flag.my-app.beta", "", "revision 5: 2 equal, 0 different"},
		{"flag.a.b.c", "{}", `"flag.a.b.c": .* the node has no row`},
		{"flag.a.text", `{"percent": "5"}`, `"flag.a.text": the map has no row`},
		{"flag.a.broken", "{", `"flag.a.broken": VALUE_DECODE`},
	} {
		if step.value == "" {
			testkit.Check(bucket.Delete(ctx, step.key))
		} else {
			testkit.Value(bucket.PutString(ctx, step.key, step.value))
		}
		cmd.Printed(t, regexp.MustCompile(step.want))
	}
	testkit.Check(cmd.End(t))
}

func TestLagIsNoDifference(t *testing.T) {
	ctx, js := testkit.Within(t, 5*time.Minute), connect(t, natstest.New(t).URL())
	plain := testkit.Value(js.CreateKeyValue(ctx, jetstream.KeyValueConfig{Bucket: bucketName}))
	old := &before.Flags{Rows: map[string]before.Flag{}}
	for _, key := range []string{"flag.a.kept", "flag.a.changed", "flag.a.deleted"} {
		old.Rows[key], old.Revision = before.Flag{Enabled: true}, testkit.Value(plain.PutString(ctx, key, `{"enabled": true}`))
	}
	testkit.Value(plain.PutString(ctx, "flag.a.changed", "{}"))
	testkit.Value(plain.PutString(ctx, "flag.a.added", "{}"))
	testkit.Check(plain.Delete(ctx, "flag.a.deleted"))
	bucket, next := hydrated(t, js)
	if r := testkit.Value(compare(ctx, bucket, old, next)); r.String() != "revision 3: 1 equal, 0 different, 0 rejected, 3 skipped" {
		t.Error(r)
	}
	if !old.Enabled("a", "kept") || !after.Enabled(next, "a", "kept") || after.Enabled(next, "a", "deleted") {
		t.Error("Enabled does not follow the rows")
	}
}
