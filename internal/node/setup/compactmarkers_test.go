package setup

import (
	"testing"
	"time"

	"github.com/typedfold/fold/runtime/kv"
)

func TestACompactionRemovesAnAgeOutMarkerOnlyIfThatIsPermanent(t *testing.T) {
	for ttl, want := range map[time.Duration]bool{0: true, time.Hour: false} {
		if got := isRemovableMarker(kv.KeyVersion{Key: "a", Op: kv.OpAgedOut, TTL: ttl}); got != want {
			t.Errorf("with the TTL %v the marker is removable: %t, want %t", ttl, got, want)
		}
	}
}
