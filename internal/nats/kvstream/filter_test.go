package kvstream

import (
	"testing"

	"github.com/nats-io/nats.go/jetstream"
)

func TestCopiesKey(t *testing.T) {
	const key = "route.acme.a"
	for filter, want := range map[string]bool{
		"":                         true,
		"$KV.>":                    true,
		"$KV.edge.>":               true,
		"$KV.edge.route.acme.>":    true,
		"$KV.*.route.*.a":          true,
		"$KV.edge.route.acme.a":    true,
		"$KV.edge.route.*":         false,
		"$KV.edge.route.globex.>":  false,
		"$KV.edge.route.acme.a.>":  false,
		"$KV.edge.route.acmecorp.": false,
	} {
		transforms := []jetstream.SubjectTransformConfig{{Source: "$KV.edge.other.>"}, {Source: filter}}
		for _, m := range []*jetstream.StreamSource{{FilterSubject: filter}, {SubjectTransforms: transforms}} {
			if got := CopiesKey(m, key); got != want {
				t.Errorf("mirror %+v: got %t, want %t", m, got, want)
			}
		}
	}
}
