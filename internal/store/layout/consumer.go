package layout

import (
	"os"
	"path/filepath"
	"strings"

	"github.com/typedfold/fold/runtime/store"
)

// A file beside the store names its last consumer, so that the next start can remove one that a crash left behind. It is no
// record, so it needs no commit and stays out of artifacts. If anything about it fails, the server removes the consumer later.

// consumerFile returns that file, or "" for a store without a path. owner, the host and the place, differs in a copy of the store.
func consumerFile(s store.Store) (path, owner string) {
	if _, err := os.Stat(s.Info().Path); err != nil {
		return "", ""
	}
	path = store.SidePath(s.Info().Path, consumerName)
	host, _ := os.Hostname()
	place, _ := filepath.Abs(path)
	return path, host + ":" + place
}

// SaveConsumer records the name of the store's consumer.
func SaveConsumer(s store.Store, name string) {
	if s != nil && name != "" {
		path, owner := consumerFile(s)
		_ = os.WriteFile(path, []byte(name+"\n"+owner), 0o600)
	}
}

// LastConsumer returns the name that this very store saved, or "".
func LastConsumer(s store.Store) string {
	path, owner := consumerFile(s)
	text, _ := os.ReadFile(path)
	if name, by, _ := strings.Cut(string(text), "\n"); by == owner {
		return name
	}
	return ""
}
