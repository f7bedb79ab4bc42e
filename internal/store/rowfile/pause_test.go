package rowfile

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
)

func TestThePauseAfterABuildIsBounded(t *testing.T) {
	for took, want := range map[time.Duration]time.Duration{time.Minute: 3 * time.Minute, time.Hour: 10 * time.Minute} {
		synctest.Test(t, func(t *testing.T) {
			s := &mapStore{data: map[string]string{"d0": "row"}}
			c := Config{FS: vfs.NewMem(), BufferBytes: 16 << 10, Room: s.room, StoredBytes: func() uint64 { return 0 }}
			c.Scan = func(add func(key, value []byte) error) error {
				time.Sleep(took)
				return s.scan(add)
			}
			r := Open(c, 0, nil)
			defer r.Close(nil)
			r.tryBuild(t.Context())
			if got := r.untilBuild(); got != want {
				t.Errorf("the pause after %v is %v, want %v", took, got, want)
			}
		})
	}
}
