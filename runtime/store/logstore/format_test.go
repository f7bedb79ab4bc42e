package logstore

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/store"
)

func TestFormat3(t *testing.T) {
	const header = "PGSS" + "\x03\x00" + "\x00\x00\x00\x00\xf3\x00" + // magic, version, padding
		"\x66\xec\xd2\x31" // CRC-32C
	const base = "\xa2\xc0\x3d\xef" + // CRC-32C of the rest of the head and of its offset
		"\x02\x00\x00\x00" + "\x4b\xdf\x86\xc5" + // length and CRC-32C of the payload
		"\x01\x00\x00\x00" + "B" + "\x00" + "\x00\x00" + // records, kind, flags, padding
		"\x03\x00" // no cursor
	const batch = "\xf0\x29\x60\xef" + // CRC-32C of the rest of the head and of its offset
		"\x20\x00\x00\x00" + "\x07\xac\xd5\x43" + // length and CRC-32C of the payload
		"\x03\x00\x00\x00" + "A" + "\x02" + "\x00\x00" + // records, kind, flags, padding
		"\x01\x04\x0a" + "da\x00b" + "\x08\x00\x00\x00\x00\x00\x00\x00\x07v" + // a put of a row
		"\x02\x03" + "M.x" + // a delete
		"\x03\x08" + "\x00\x00\x00\x00\x00\x00\x00\x07" // the cursor

	path := filepath.Join(t.TempDir(), "written")
	s := testkit.Value(Open(path, Options{}))
	testkit.Must(t, s.Apply(t.Context(), &store.Batch{
		Updates: []kv.Update{{Key: "a.b", Op: kv.OpPut, Version: kv.Revision(7), Value: []byte("v")}},
		Ops:     []store.Op{{Key: []byte("M.x"), Delete: true}},
	}, kv.CursorAt(7)))
	testkit.Must(t, s.Close())
	testkit.Released(t, "the log store", testkit.Value(os.ReadFile(path)), header+base+batch)

	path = filepath.Join(t.TempDir(), "released")
	testkit.Must(t, os.WriteFile(path, []byte(header+base+batch), 0o600))
	s = testkit.Value(Open(path, Options{}))
	defer func() { testkit.Must(t, s.Close()) }()

	row, _, err := store.RowHeader(s, "a.b")
	if err != nil || row.Version != kv.Revision(7) || s.Cursor() != kv.CursorAt(7) {
		t.Errorf("read %+v and %v at cursor %v, want revision 7 at cursor 7", row, err, s.Cursor())
	}
}

// A group of more than a megabyte goes on in another frame.
func TestFormatOfAContinuedFrame(t *testing.T) {
	var flags []byte
	w := groupWriter{write: func(frame []byte, _ int64) error {
		flags = append(flags, frame[17])
		return nil
	}}

	w.begin(kindBatch, 0, false)
	w.put([]byte("k"), make([]byte, frameTarget))
	testkit.Value(w.end(kv.Cursor{}))
	testkit.Released(t, "the log store's flags", flags, "\x01\x00")
}
