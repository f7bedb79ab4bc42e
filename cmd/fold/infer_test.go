package main

import (
	"os"
	"strings"
	"testing"

	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/runtime/natskv"
)

func TestDocumentOfInfer(t *testing.T) {
	w := newWorld(t, natskv.BucketConfig{}, natstest.Options{})
	w.raw(t, "counter.visits", "7")
	w.raw(t, "flag.prod.a", `{"on":true}`)
	w.raw(t, "flag.dev.b", `{"on":false}`)
	w.raw(t, "flag.prod.cut", `{"secret"`)
	page, err := os.ReadFile("../../docs/guides/adopting.md")
	testkit.Must(t, err)
	report := succeeds(t, nil, "schema", "infer", "--bucket", "test", "--server", w.srv.URL()).err
	if !strings.Contains(string(page), "```text"+report+"```") {
		t.Errorf("the guide should show%s", report)
	}
}
