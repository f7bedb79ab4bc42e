package main

import (
	"errors"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/examples/internal/exampletest"
	domainsv1 "github.com/typedfold/fold/examples/routes/gen/domains/v1"
	"github.com/typedfold/fold/examples/routes/gen/domains/v1/domainsv1fold"
	"github.com/typedfold/fold/examples/routes/router"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/runtime/natskv"
)

// readmeCommands returns the README's commands before its section on eviction, and those in it.
func readmeCommands(t *testing.T) (tour, eviction [][]string) {
	commands, err := exampletest.ReadmeCommands("README.md")
	testkit.Must(t, err)

	i := slices.IndexFunc(commands, func(words []string) bool { return slices.Contains(words, "--max-age") })
	if i < 0 {
		t.Fatal("the README has no command with --max-age")
	}
	return commands[:i], commands[i:]
}

func jetStreamAt(t *testing.T, url string) jetstream.JetStream {
	nc := testkit.Value(natstest.Connect(url))
	t.Cleanup(nc.Close)
	return testkit.Value(jetstream.New(nc))
}

// evictAll empties the bucket. If that has a max age, nodes can't tell this from an eviction.
func evictAll(t *testing.T, js jetstream.JetStream) {
	ctx := testkit.Context(t)
	stream := testkit.Value(js.Stream(ctx, "KV_"+router.Bucket))
	testkit.Must(t, stream.Purge(ctx))
}

// patiently runs a command that may have to wait for an artifact.
func patiently(t *testing.T, url string, args ...string) (string, error) {
	return command(t, append(args, "--server", url, "--timeout", testkit.Patience.String())...)
}

func TestReadmeOnEviction(t *testing.T) {
	t.Parallel()
	_, commands := readmeCommands(t)
	wants := []string{
		`^origin red`,
		`^acme www.example.com at revision`,
		`(?s)old.example.com .* www.example.com +127.0.0.1:9000 +true `,
		`www.example.com`,
		errTaken.Error(),
	}
	if len(commands) != 2+len(wants) {
		t.Fatalf("the section has %d commands, want %d", len(commands), 2+len(wants))
	}

	// Of two equal flags, the later one counts.
	first := startServe(t, append(commands[0][3:], "--max-age", "1h")...)
	defer first.end(t)
	url := first.Printed(t, regexp.MustCompile(`nats://\S+:\d+`))[0]
	evictAll(t, jetStreamAt(t, url))

	local := []string{"--server", url, "--listen", "127.0.0.1:0", "--admin", "127.0.0.1:0"}
	second := startServe(t, append(commands[1][4:], local...)...)
	defer second.end(t)
	ports := strings.NewReplacer("127.0.0.1:8090", second.front, "127.0.0.1:8091", second.admin)

	for i, words := range commands[2:] {
		var got string
		var err error
		if words[0] == "curl" {
			_, got = exampletest.Fetch(t, ports.Replace(words[len(words)-1]), hostHeader(words))
		} else if got, err = patiently(t, url, words[3:]...); err != nil {
			got = err.Error()
		}
		if !regexp.MustCompile(wants[i]).MatchString(got) {
			t.Errorf("%q gives %q, want %q", words, got, wants[i])
		}
	}

	for _, step := range []struct {
		line string
		want error
	}{
		{"claim zeta eu.shop.example", errTaken}, // under an evicted wildcard that has no route
		{"delete acme *.shop.example", nil},
		{"claim zeta eu.shop.example", nil},
	} {
		if _, err := patiently(t, url, strings.Fields(step.line)...); !errors.Is(err, step.want) {
			t.Errorf("%s returns %v, want %v", step.line, err, step.want)
		}
	}
}

// hostHeader returns the host that a curl command sets, or "".
func hostHeader(words []string) string {
	for _, word := range words {
		if host, ok := strings.CutPrefix(word, "Host: "); ok {
			return host
		}
	}
	return ""
}

func TestNoDomainIsClaimedWhileEvictedClaimsAreUnknown(t *testing.T) {
	t.Parallel()
	url := natstest.New(t).URL()
	js := jetStreamAt(t, url)
	// With only a max age, the first node would know that so young a bucket has evicted nothing.
	config := natskv.BucketConfig{MaxAge: time.Hour, MaxBytes: 64 << 20, DiscardOld: true}
	bucket := testkit.Value(natskv.Open(testkit.Context(t), js, router.Bucket, config))
	claim := &domainsv1.Domain{Host: "shop.example", Tenant: "acme"}
	testkit.Value(domainsv1fold.NewDomainWriter(bucket).Put(testkit.Context(t), claim))
	evictAll(t, js)

	if _, err := patiently(t, url, "claim", "zeta", "shop.example"); !errors.Is(err, errIncomplete) {
		t.Errorf("claim returns %v, want %v", err, errIncomplete)
	}
	if _, err := patiently(t, url, "claim", "--force", "zeta", "new.example"); err != nil {
		t.Errorf("claim --force returns %v, want nil", err)
	}
}
