package jsapi

import "testing"

func TestFlagText(t *testing.T) {
	for prefix, want := range map[string]string{
		"$JS.API.": "", "$JS.hub.API.": " --domain hub", "JS.data.API.": " --js-api-prefix JS.data.API",
	} {
		if got := FlagText(prefix); got != want {
			t.Errorf("FlagText(%q) = %q, want %q", prefix, got, want)
		}
	}
}
