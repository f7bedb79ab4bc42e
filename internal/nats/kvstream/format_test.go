package kvstream

import (
	"fmt"
	"testing"

	"github.com/nats-io/nats.go"

	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/runtime/kv"
)

func TestFormatOfHeaders(t *testing.T) {
	var u kv.Update
	h := nats.Header{"Content-Type": {"application/json"}, "Fold-Author": {"alice"}, "Fold-Batch": {"2/5"}}
	new(Stream).ApplyHeaders(&u, h, 1)

	got := fmt.Sprintf("%s by %s, %d of %d", u.ContentType, u.Author, u.BatchSeq, u.BatchLen)
	testkit.Released(t, "a write's headers, as they are read", got, "application/json by alice, 2 of 5")
	testkit.Released(t, "the header that names a marker's sender", HeaderAsker, "Fold-Asker")
}

func TestFormatOfABurial(t *testing.T) {
	h := nats.Header{"KV-Operation": {"DEL"}, "Fold-Author": {"fold: expiry"}}
	for ignoresTTL, want := range map[bool]string{false: "aged_out max_age", true: "delete max_age"} {
		var u kv.Update
		st := new(Stream)
		st.ignoresTTL.Store(ignoresTTL)
		st.ApplyHeaders(&u, h, 0)
		testkit.Released(t, "a burial, as it is read", fmt.Sprint(u.Op, " ", u.Reason), want)
	}
}
