package lint

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"buf.build/gen/go/bufbuild/protovalidate/protocolbuffers/go/buf/validate"
	"github.com/jhump/protoreflect/v2/protoprint"

	"github.com/typedfold/fold/internal/follow/condition"
	"github.com/typedfold/fold/runtime"
)

// checkPart compares the part of a file that matches pattern with want. With -update it rewrites that part.
func checkPart(t *testing.T, file, pattern, want string) {
	t.Helper()
	text := read(t, file)
	at := regexp.MustCompile(pattern).FindStringIndex(text)
	switch {
	case at == nil:
		t.Fatalf("%s has nothing that matches %s", file, pattern)
	case *update:
		if err := os.WriteFile(filepath.Join(root, file), []byte(text[:at[0]]+want+text[at[1]:]), 0o644); err != nil {
			t.Fatal(err)
		}
	case text[at[0]:at[1]] != want:
		t.Errorf("%s is out of date; run make generate", file)
	}
}

// checkTable is checkPart for the table that follows the comment which names its source.
func checkTable(t *testing.T, file, source string, rows []string) {
	t.Helper()
	comment := "<!-- make generate writes this table from " + source + ". -->\n\n"
	checkPart(t, file, regexp.QuoteMeta(comment)+`(\|.*\n)*`, comment+strings.Join(rows, "\n")+"\n")
}

// dutyWords are the manual's words for the duties.
var dutyWords = map[condition.Duty]string{
	condition.Live:          "live",
	condition.Ready:         "ready",
	condition.StrictlyReady: "strict",
	condition.Lead:          "lead",
	condition.Reconcile:     "reconcile",
	condition.TrustRows:     "first pass",
	condition.TakeName:      "register",
	condition.Clean:         "clean",
	condition.Export:        "export",
	condition.ReplaceStore:  "replace",
	condition.ConfirmWait:   "confirm",
	condition.BeginExport:   "begin export",
	condition.KeepTerm:      "keep term",
}

func TestUpToDateConditions(t *testing.T) {
	rows := []string{"| Condition | Shown as | Alert | Duties that it stops |", "|---|---|---|---|"}
	alerts := []string{"| Condition | Alert |", "|---|---|"}
	for _, c := range (runtime.Status{}).Conditions(time.Time{}) {
		var duties []string
		for duty := condition.Duty(1); duty != 0; duty <<= 1 {
			if c.Bars&duty != 0 {
				duties = append(duties, dutyWords[duty])
			}
		}
		if slices.Contains(duties, "") {
			t.Fatalf("%s bars a duty that dutyWords lacks", c.Name)
		}
		rows = append(rows, fmt.Sprintf("| `%s` | %s | %s | %s |", c.Name, c.Short, c.Alert, strings.Join(duties, ", ")))
		if c.Alert != "" {
			alerts = append(alerts, fmt.Sprintf("| `%s` | %s |", c.Name, c.Alert))
		}
	}
	checkTable(t, "docs/internals/conditions.md", "runtime/conditions.go", rows)
	checkTable(t, "docs/reference/metrics.md", "runtime/conditions.go", alerts)
}

// TestUpToDateValidateProto keeps the file of protoc-gen-fold add-validate equal to the rules that fold links.
func TestUpToDateValidateProto(t *testing.T) {
	text, err := (&protoprint.Printer{Compact: true}).PrintProtoToString(validate.File_buf_validate_validate_proto)
	if err != nil {
		t.Fatal(err)
	}
	text = strings.Replace(text, "\npackage ", "\n// buf:lint:ignore PACKAGE_VERSION_SUFFIX\npackage ", 1)
	checkPart(t, "cmd/protoc-gen-fold/internal/scaffold/files/validate.proto.txt", `(?ms)^syntax = .*`, text)
}
