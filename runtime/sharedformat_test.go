package runtime

import (
	"testing"

	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/store"
	"github.com/typedfold/fold/runtime/store/logstore"
)

// CleanerID returns the name of the fold's owned tables in the keys of the cleaners' leases.
func CleanerID(f *Fold) string { return f.owned.ID }

func TestFormatOfPageTokens(t *testing.T) {
	const prefix, key = "droute\x00", "droute\x00a\x00~~~b?"
	for _, c := range []struct {
		reverse             bool
		token, lower, upper string
	}{
		{false, "ogL-WGEAfn5-Yj8", key + "\x00", "e"},
		{true, "WiWg-2EAfn5-Yj8", prefix, key},
	} {
		l := listing{prefix: []byte(prefix), reverse: c.reverse}
		testkit.Released(t, "a page token", l.token([]byte(key)), c.token)

		bounds := store.IterOptions{Lower: []byte(prefix), Upper: []byte("e")}
		err := l.after(c.token, &bounds)
		if err != nil || string(bounds.Lower) != c.lower || string(bounds.Upper) != c.upper {
			t.Errorf("%s: from %q to %q, %v; want %q to %q", c.token, bounds.Lower, bounds.Upper, err, c.lower, c.upper)
		}
	}
}

func TestFormatOfDigest(t *testing.T) {
	ctx := testkit.Context(t)
	s, err := logstore.Open(t.TempDir(), logstore.Options{})
	testkit.Must(t, err)
	defer s.Close()

	testkit.Must(t, s.Apply(ctx, &store.Batch{Updates: []kv.Update{
		{Op: kv.OpPut, Key: "a.b", Version: kv.Revision(7), Value: []byte("one"), ContentType: "text/plain"},
		{Op: kv.OpPut, Key: "c", Version: kv.Revision(258)},
	}}, kv.CursorAt(258)))

	digest, err := DigestOf(ctx, s)
	testkit.Must(t, err)
	testkit.Released(t, "a fold's digest", digest.String(),
		"747dead8539c7271a9f5aad49f35b001b661bc754f9f0332aed8d3b50bd50748")
}
