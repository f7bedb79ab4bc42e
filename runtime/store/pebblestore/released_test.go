package pebblestore

import (
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/store"
)

func TestFormatOfTheDatabase(t *testing.T) {
	testkit.Released(t, "Pebble's files", Format, "pebble-24")

	for _, bulk := range []bool{false, true} {
		s := mustOpen(t, "db", Options{FS: vfs.NewMem(), MinFreeBytes: -1, BallastBytes: -1})
		s.writer = 0x0102030405060708
		for range 2 {
			update := kv.Update{Key: "a.b", Op: kv.OpPut, Version: kv.Revision(7), Value: []byte("v")}
			batch := &store.Batch{Updates: []kv.Update{update}, Bulk: bulk}
			testkit.Must(t, s.Apply(t.Context(), batch, kv.CursorAt(7)))
		}

		var got []string
		it := testkit.Value(s.db.NewIter(nil))
		for ok := it.First(); ok; ok = it.Next() {
			got = append(got, string(it.Key())+"="+string(testkit.Value(it.ValueAndErr())))
		}
		testkit.Must(t, it.Close())

		const (
			writer = "\x01\x02\x03\x04\x05\x06\x07\x08"
			two    = "\x00\x00\x00\x00\x00\x00\x00\x02"
			seven  = "\x00\x00\x00\x00\x00\x00\x00\x07"
		)
		testkit.Released(t, "the Pebble store", strings.Join(got, "\n"), ""+
			"\x00"+"\x00\x00\x00\x00\x00\x00\x00\x00="+"\n"+ // the root of the chain
			"\x00"+two+"="+writer+"\n"+ // the link of the last batch
			"Mcursor="+seven+"\n"+
			"da\x00b="+"\x08"+seven+"v")
		testkit.Released(t, "the commit in a row file's seal", s.commitName(), writer+two+seven)
		mustClose(t, s)
	}

	testkit.Released(t, "the key of the queue of erasures", eraseKey, "\x00\xffe")
}
