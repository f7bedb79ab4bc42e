package condition

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	"github.com/typedfold/fold/runtime/kv"
)

// Audit says what the reasons of Status.Owed mean for the rows.
func Audit(reasons string) string {
	return strings.NewReplacer("+", "; ",
		kv.AuditIdentity.String(), "rows may be outdated: the fold could not confirm that the bucket is the one that it followed before",
		kv.AuditMarkers.String(), "deleted rows may remain: the bucket may have removed a delete before this fold read it",
		kv.AuditListing.String(), "rows may be missing: the bucket may have evicted them before this fold read them",
	).Replace(reasons)
}

// DiskLow reports whether a file system is nearly full, by the limits of the alert rule. total is 0 if it is not known.
func DiskLow(free, total uint64) bool { return total > 0 && free < max(512<<20, total/20) }

func callName(key string) string { return cmp.Or(key, "AfterFirstPass") }

// LongCall describes a running call of Reconcile. key is "" for AfterFirstPass.
func LongCall(key string, running time.Duration) string {
	return fmt.Sprintf("%s for %s", callName(key), running.Round(time.Second))
}

// FailedCall describes a failed call of Reconcile in one line.
func FailedCall(key string, attempt int, err string) string {
	line, _, _ := strings.Cut(err, "\n")
	return fmt.Sprintf("%s, attempt %d: %s", callName(key), attempt, line)
}
