package kept

import "testing"

func TestMatches(t *testing.T) {
	for pattern, keys := range map[string]map[string]bool{
		"settings":         {"settings": true, "settings.a": false, "setting": false},
		"user.{id}.mail":   {"user.a.mail": true, "user.a": false, "user.a.name": false, "user.a.mail.b": false},
		"user.*.mail":      {"user.a.mail": true, "user.a.b.mail": false},
		"{tenant}.{id}":    {"a.b": true, "a": false, "a.b.c": false},
		"doc.{path...}":    {"doc.a": true, "doc.a.b.c": true, "doc": false, "docs.a": false},
		"user.{name.id}.x": {"user.a.x": true, "user.a.b.x": false},
	} {
		for key, want := range keys {
			if got := Matches(pattern, key); got != want {
				t.Errorf("Matches(%q, %q) = %t, want %t", pattern, key, got, want)
			}
		}
	}
}
