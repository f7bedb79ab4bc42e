package rowfile

import (
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/typedfold/fold/internal/store/groups"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/runtime/store"
)

// releasedFile returns a sealed file that was built without rows, and has had one commit since.
func releasedFile() string {
	// Each of the two buckets has 32 slots.
	buckets := "\xad\x15\x01\x98\x10\x00\x00\x00" +
		"\xea\x82\x00\xa8\x11\x00\x00\x00" +
		strings.Repeat("\x00", 30*8) +
		"\x40\x9f\x00\x00\x10\x00\x00\x00" +
		strings.Repeat("\x00", 31*8)

	// Each record has a checksum, the lengths of its key and its value, the key and the value.
	const records = "\x8e\x99\x98\xb5\x0c\xb2\x00\x57" + "\x04\x00" + "\x03\x00" + // a row
		"da\x00b" + "row" +
		"\x47\x55\x1e\x0c\xb6\x1b\xb2\x5d" + "\x10\x00" + "\x06\x00" + // a group, under the BLAKE3 of its name
		"i" + "\xc8\x4f\x17\x85\x59\xe6\xb8\x65\x09\xca\x5e\xe9\xeb\xfe\xc5" +
		"\xc9\xa5\x4b\x7b\x40\x27" +
		"\xc3\x2e\x9e\x8d\x14\xe0\x5f\x79" + "\x04\x00" + "\xfe\xff" + // a row that is too large
		"dbig" +
		"\xf2\xdd\x80\x36\xf5\x17\x26\x4d" + "\x05\x00" + "\xff\xff" + // a delete
		"dgone"

	const seal = "\xe9\xfe\xeb\x08\x54\x2f\x42\x4f" + // the checksum of each bucket
		"\x2f\xb0\x8f\x00\x76\x7a\xab\x6a" +
		"\x02\x00\x00\x00\x00\x00\x00\x00" + // buckets
		"\xef\xcd\xab\x89\x67\x45\x23\x01" + // seed
		"\x00\x00\x00\x00\x00\x00\x00\x00" + // offset of the first bucket
		"\x03\x00\x00\x00\x00\x00\x00\x00" + // rows
		"\x45\x00\x00\x00\x00\x00\x00\x00" + // bytes of their records
		"\x12\x6d\x4e\xb1\x76\xc6\xed\xca" // checksum

	return buckets + records + seal
}

var releasedGroups = groups.List{{Prefix: []byte("ia\x00"), Rows: []byte("da\x00"), Tokens: 1, Fields: 1}}

func TestFormatIsWritten(t *testing.T) {
	path := filepath.Join(t.TempDir(), "rows")
	f := &file{limit: maxBytes, groups: releasedGroups, seed: 0x0123456789abcdef, sums: make([]atomic.Uint64, 2)}
	f.File = testkit.Value(vfs.Default.Create(path, vfs.WriteCategoryUnspecified))
	defer f.close()
	for i := range f.sums {
		empty := make([]byte, bucketBytes)
		f.sums[i].Store(bucketSum(empty))
		testkit.Must(t, f.write(empty))
	}

	group := keyOfGroup([]byte("ia\x00x\x00"))
	member, _ := releasedGroups[0].AppendMember(nil, []byte("ia\x00x\x00b"), len("ia\x00x\x00"))
	records := appendRecord(nil, []byte("da\x00b"), []byte("row"), false)
	records = appendRecord(records, group[:], member, false)
	records = appendRecord(records, []byte("dbig"), make([]byte, 1<<16), false)
	records = appendRecord(records, []byte("dgone"), nil, true)
	testkit.Must(t, f.apply(records, 1))
	testkit.Must(t, f.seal([]byte("commit")))

	testkit.Released(t, "the row file", testkit.Value(os.ReadFile(path)), releasedFile())
}

func TestFormatIsRead(t *testing.T) {
	for _, name := range []string{"rows-a.hash", "rows-b.hash"} {
		cfg := Config{FS: vfs.Default, Dir: t.TempDir(), Groups: releasedGroups, Logger: slog.New(slog.DiscardHandler)}
		cfg.Room = func(uint64) error { return nil }
		cfg.StoredBytes = func() uint64 { return 0 }
		testkit.Must(t, os.WriteFile(filepath.Join(cfg.Dir, name), []byte(releasedFile()), 0o600))
		r := Open(cfg, 1, []byte("commit"))

		var v store.Value
		r.Get([]byte("da\x00b"), 1, &v)
		testkit.Released(t, "a row in "+name, v.Bytes, "row")
		v.Release()

		r.Members([]byte("ia\x00x\x00"), 1, &v)
		testkit.Released(t, "a group in "+name, v.Bytes, "\xc9\xa5\x4b\x7b\x40\x27")
		v.Release()

		r.Close([]byte("commit"))
	}
}
