package rowcodec

import "testing"

func TestClip(t *testing.T) {
	const text = "aéb" // four bytes
	for limit, want := range []string{"", "a", "a", "aé", text, text} {
		if got := Clip(text, limit); got != want {
			t.Errorf("Clip(%q, %d) = %q, want %q", text, limit, got, want)
		}
	}
}
