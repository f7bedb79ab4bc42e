package foldgen_test

import (
	"strings"
	"testing"

	"github.com/typedfold/fold/cmd/protoc-gen-fold/internal/foldgen"
)

func TestASecretInTheKeyIsAWarning(t *testing.T) {
	for fields, want := range map[string]string{
		"id = 1 [debug_redact = true];":                  "a.proto:2:1: fold: warning: key variable id of Row has debug_redact",
		"id = 1; string word = 2 [debug_redact = true];": "",
	} {
		req := mustCompile(t, sources{"a.proto": protoFile("example.com/a", strings.Replace(rowTable, "id = 1;", fields, 1))})
		req = with(req, "", "a.proto")
		if files, refusal := generate(req); len(files) == 0 {
			t.Errorf("%s: %s", fields, refusal)
		}
		if got, _, _ := strings.Cut(strings.Join(foldgen.Warnings(req), "\n"), ","); got != want {
			t.Errorf("%s: got %q, want %q", fields, got, want)
		}
	}
}
