package journal

import (
	"encoding/json"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/protocol"
	"github.com/typedfold/fold/runtime/store"
	"github.com/typedfold/fold/runtime/store/logstore"
)

const releasedHeader = "\xcf\x00\x00\x00" + "\x43\xad\x26\x66" + // length, CRC-32C
	"\x01\x07\x05\x09" + "\x00" + // commit, cursor, log, time; no skip
	`{"opened":"2026-01-02T03:04:05Z","scope":"a.",` +
	`"tables":[{"pattern":"a.{id}","prefix":"a.","drops":true,"added":{"Revision":1,"UnixNano":2}}],` +
	`"excluded":["b.{id}"],"unmarked":{"Revision":3,"UnixNano":4}}`

const releasedCommit = "\x5a\x00\x00\x00" + "\xdb\x82\xcb\xa7" + // length, CRC-32C
	"\xac\x02\x0d\x05\x0a" + "\x03\x06\x08" + // commit, cursor, log, time; an open skip in a repair
	// An entry has its op, flags, revision, time, skip and key.
	"\x01\x04\x08\x0a\x00\x03a.1" + // a put with an old value
	"\x02\x03\x04" + "\x01t" + "\x03old" + // that value's revision, time, TTL, content type and bytes
	"\x00\x00\x00\x00\x00\x04 ann" + // the author of what follows
	"\x01\x0a\x09\x0a\x01\x06\x08\x03a.2" + // a rejected put after a rejected one, in a skip
	"\x00\x00\x00\x00\x00\x01 " + // no author
	"\x02\x21\x0a\x0a\x00\x03a.3" + // a repaired delete
	"\x01\x01\x0b\x0a\x00\x03a.4" + // a repaired put whose old value is erased
	"\x03\x00\x0c\x0a\x00\x03a.5" + // a purge
	"\x04\x10\x0d\x0a\x00\x03a.6" // an expiry in a table that drops

func TestFormatOfASegment(t *testing.T) {
	at := func(revision uint64, unixNano int64) protocol.Moment {
		return protocol.Moment{Revision: revision, UnixNano: unixNano}
	}
	skip := protocol.Skip{Open: true, After: at(6, 8)}
	head := header{
		Opened:   time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC),
		Scope:    "a.",
		Tables:   []Table{{Pattern: "a.{id}", Prefix: "a.", Drops: true, Added: at(1, 2)}},
		Excluded: []string{"b.{id}"},
		Unmarked: at(3, 4),
	}
	before := state{Commit: 1, Cursor: 7, Log: 5, unixNano: 9}
	after := state{
		Commit: 300, Cursor: 13, Log: 5,
		unixNano: 10, skip: skip, repairs: true,
	}
	old := Value{Exists: true, Bytes: []byte("old"), ContentType: "t", Written: at(2, 3), TTL: 4}
	entries := []Entry{
		{Key: "a.1", Op: kv.OpPut, At: at(8, 10), Old: old},
		{Key: "a.2", Op: kv.OpPut, At: at(9, 10), Skip: skip, Rejected: true, OldRejected: true, Author: "ann"},
		{Key: "a.3", Op: kv.OpDelete, At: at(10, 10), Repaired: true},
		{Key: "a.4", Op: kv.OpPut, At: at(11, 10), Repaired: true, OldErased: true},
		{Key: "a.5", Op: kv.OpPurge, At: at(12, 10)},
		{Key: "a.6", Op: kv.OpAgedOut, At: at(13, 10), Drops: true},
	}

	var commit body
	for i := range entries {
		commit.add(&entries[i])
	}
	headerRecord := appendRecord(nil, &before, testkit.Value(json.Marshal(head)))
	testkit.Released(t, "the journal's header", headerRecord, releasedHeader)
	testkit.Released(t, "the journal", appendRecord(nil, &after, commit.bytes), releasedCommit)

	all, gotHead := parseSegment([]byte(releasedHeader + releasedCommit))
	if len(all) != 2 || all[0].state != before || all[1].state != after {
		t.Fatalf("read the records %+v, want two with the states %+v and %+v", all, before, after)
	}
	if !reflect.DeepEqual(gotHead, head) {
		t.Errorf("read the header %+v, want %+v", gotHead, head)
	}
	if got := slices.Collect(all[1].entries()); !reflect.DeepEqual(got, entries) {
		t.Errorf("read the entries %+v, want %+v", got, entries)
	}
}

func TestFormatOfTheFolderAndTheCount(t *testing.T) {
	s := testkit.Value(logstore.Open(filepath.Join(t.TempDir(), "store"), logstore.Options{Durability: logstore.None}))
	defer func() { testkit.Must(t, s.Close()) }()
	count := store.Op{Key: []byte("M.journal"), Value: []byte("\xac\x02")}
	testkit.Must(t, s.Apply(t.Context(), &store.Batch{Ops: []store.Op{count}}, kv.CursorAt(7)))

	dir := t.TempDir()
	cfg := Config{MaxAge: time.Hour, MaxBytes: 1 << 20, Log: slog.New(slog.DiscardHandler)}
	w := testkit.Value(Open(Beside(dir), s, cfg))
	defer w.Close()

	w.Begin(kv.CursorAt(8), 0, Live)
	ops := w.Write(nil)
	w.End(nil)
	testkit.Released(t, "the key of the journal's count", ops[0].Key, "M.journal")
	testkit.Released(t, "the journal's count", ops[0].Value, "\xad\x02")

	names := testkit.Value(fs.Glob(os.DirFS(dir), "*/*"))
	testkit.Released(t, "the journal's folder", strings.Join(names, " "), "journal/000000000001.undo1")
}

func TestFormatOfABatch(t *testing.T) {
	const released = "\x01" + "\x80\x84\x80\xa8\x80\x60" + // a put; as flags, message 2 of 5 in a batch of 3 rows
		"\x08\x0a\x00\x03a.1"
	e := Entry{Key: "a.1", Op: kv.OpPut, At: protocol.Moment{Revision: 8, UnixNano: 10}}
	e.Batch = Batch{First: 7, Len: 5, Bound: 3}
	testkit.Released(t, "an entry of a batch", appendEntry(nil, &e), released)

	r := record{body: []byte(released)}
	if got := slices.Collect(r.entries()); !reflect.DeepEqual(got, []Entry{e}) {
		t.Errorf("read the entries %+v, want %+v", got, e)
	}
}
