package jsapi

import "testing"

func TestPermissionsCommand(t *testing.T) {
	for prefix, flags := range map[string]string{
		"$JS.API.": "", "$JS.hub.API.": " --domain hub", "JS.data.API.": " --js-api-prefix JS.data.API",
	} {
		want := "fold permissions --role reader,node --bucket edge" + flags
		if got := PermissionsCommand("reader,node", "edge", prefix); got != want {
			t.Errorf("at %s the command is %q, want %q", prefix, got, want)
		}
	}
}
