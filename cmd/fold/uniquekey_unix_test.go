//go:build unix

package main

import (
	"strings"
	"testing"
	"time"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/internal/testkit"
	matchedv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/matched/v1"
	"github.com/typedfold/fold/runtime/natskv"
)

func TestEditAndDeleteByAUniqueField(t *testing.T) {
	for name, config := range map[string]natskv.BucketConfig{
		"in the bucket": {}, "evicted": {MaxBytes: 8 << 20, DiscardOld: true},
	} {
		t.Run(name, func(t *testing.T) {
			w := newGateWorld(t, config)
			edited, deleted := &matchedv1.Client{Host: "a", Token: "one"}, &matchedv1.Client{Host: "b", Token: "two"}
			w.put(edited)
			w.put(deleted)
			w.put(&matchedv1.Client{Host: "c", Token: "twice"})
			w.put(&matchedv1.Client{Host: "d", Token: "twice"}, fold.AllowDuplicates())
			if config.DiscardOld {
				w.evict()
				w.awaitListener("_rows-")
			}

			testkit.Must(t, w.fold("edit", "Client", "token=one", "--set", "note=new"))
			testkit.Must(t, w.fold("delete", "Client", "token=two"))
			row, _ := w.served(edited)
			if _, isLeft := w.served(deleted); isLeft || row.Value.GetNote() != "new" {
				t.Errorf("got %v, and the other row is left: %v; want the note, and false", row.Value, isLeft)
			}

			testkit.Must(t, w.fold("delete", "Client", "token=two", "--ignore-not-found"))
			for field, want := range map[string]string{
				"token=two": "no row of Client has that value", "token=twice": "2 rows have that value",
				"note=new": "exit code 2", "token=": "exit code 2",
			} {
				if err := w.fold("delete", "Client", field); err == nil || !strings.Contains(err.Error(), want) {
					t.Errorf("delete by %s: got %v, want %q", field, err, want)
				}
			}
		})
	}
}

func TestEditChangesOnlyTheDeadline(t *testing.T) {
	w := newGateWorld(t, natskv.BucketConfig{})
	client := &matchedv1.Client{Host: "a", Note: "stays"}
	w.put(client)
	for _, ttl := range []time.Duration{time.Hour, 2 * time.Hour, 0} {
		testkit.Must(t, w.fold("edit", "Client", "host=a", "--ttl", ttl.String()))
		row, _ := w.served(client)
		if got := max(row.Expires.Sub(row.Time), 0); got != ttl || row.Value.GetNote() != "stays" {
			t.Errorf("got %v with a TTL of %v, want the same value with %v", row.Value, got, ttl)
		}
	}
}
