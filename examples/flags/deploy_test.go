package main

import (
	"context"
	"errors"
	"io"
	"net/http"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/typedfold/fold"
	flagsv1 "github.com/typedfold/fold/examples/flags/internal/gen/flags/v1"
	"github.com/typedfold/fold/examples/flags/internal/gen/flags/v1/flagsv1fold"
	"github.com/typedfold/fold/examples/internal/exampletest"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/deploytest"
	"github.com/typedfold/fold/internal/testkit/natstest"
)

// These tests run the program as flags.yaml does. They need fold's checkout, so init leaves this file out of a copy.

func TestAPodDoesNotServeWhileNATSIsUnreachable(t *testing.T) {
	_, args := manifest(t, "nats://"+exampletest.HangsUp(t))
	// Real time: any deadline will do, since Open with AllowEmptyStart would succeed when it passes.
	ctx, cancel := context.WithTimeout(t.Context(), time.Second)
	defer cancel()
	var out strings.Builder
	if err := run(ctx, args, &out); !errors.Is(err, context.DeadlineExceeded) || out.Len() > 0 {
		t.Fatalf("the pod printed %q and returned %v, want it to wait until the deadline", &out, err)
	}
}

func TestAPodServesOnceTheBucketHasAFlag(t *testing.T) {
	ctx, server := testkit.Context(t), natstest.New(t)
	nc := testkit.Value(fold.Connect(ctx, server.URL()))
	defer nc.Close()
	writer, err := fold.Open(ctx, nc, "", flagsv1fold.Flags, fold.InMemory(), fold.CreateBucket(fold.BucketConfig{}))
	testkit.Must(t, err)
	defer writer.Close()

	service, args := manifest(t, server.URL())
	pod := start(t, args)
	if first := pod.Printed(t, regexp.MustCompile(`.+`))[0]; !strings.Contains(first, "has no flags") {
		t.Fatalf("on an empty bucket, the pod printed %q, want it to wait", first)
	}
	testkit.Value(writer.Tables.Flag.Put(ctx, &flagsv1.Flag{Name: "checkout", Enabled: false}))
	wantServing(t, service, pod, off)
}

func TestAPodThatMayStartEmptyServesTheDefaults(t *testing.T) {
	service, args := manifest(t, "nats://"+exampletest.HangsUp(t))
	wantServing(t, service, start(t, append(args, "--allow-empty-start=true")), on)
}

// manifest reads flags.yaml, and sets the program's variables.
func manifest(t *testing.T, natsURL string) (_ deploytest.Service, args []string) {
	t.Setenv("NATS_URL", natsURL)
	t.Setenv("NATS_CREDS", "")
	service := deploytest.Read(t, "../../deploy", "kubernetes/flags.yaml")[0]
	return service, service.Local(t, natsURL, nil)
}

func start(t *testing.T, args []string) *exampletest.Command {
	return exampletest.Start(t, func(ctx context.Context, out, _ io.Writer) error { return run(ctx, args, out) })
}

// wantServing checks the flag checkout, the probes and the metrics, and then ends the pod.
func wantServing(t *testing.T, service deploytest.Service, pod *exampletest.Command, want string) {
	t.Helper()
	m := pod.Printed(t, regexp.MustCompile(`requests on http://(\S+), admin on http://(\S+)`))
	at := map[string]string{"--listen": m[1], "--admin": m[2]}
	if _, got := exampletest.Fetch(t, "http://"+m[1]+"/flags/checkout", ""); got != want {
		t.Errorf("checkout is %s, want %s", got, want)
	}
	for _, p := range service.Probes {
		testkit.Eventually(t, "200 from "+p.Path, func() bool {
			code, _ := exampletest.Fetch(t, p.Scheme+"://"+at[p.Flag]+p.Path, "")
			return code == http.StatusOK
		})
	}
	testkit.Must(t, pod.End(t))
}
