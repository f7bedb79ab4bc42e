package jsclient

import "testing"

func TestMaySkipChecks(t *testing.T) {
	for version, want := range map[string]bool{
		"2.12.1": true, "2.12.13": true, "2.12.14": false, "2.14.0": true, "2.14.3": true, "2.14.4": false,
		"2.15.0": false, "3.0.0": false,
	} {
		if got := MaySkipChecks(version); got != want {
			t.Errorf("MaySkipChecks(%q) = %t, want %t", version, got, want)
		}
	}
}
