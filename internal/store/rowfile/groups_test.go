package rowfile

import (
	"bytes"
	"fmt"
	"maps"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/typedfold/fold/internal/store/groups"
	"github.com/typedfold/fold/runtime/store"
)

// byHost has entries of a host, a path and the number of a row that put writes. A host is a group.
var byHost = groups.Index{Prefix: []byte("ihost\x00"), Rows: []byte("d"), Tokens: 1, Fields: 2}

func hostGroup(host string) string { return string(byHost.Prefix) + host + "\x00" }

func entry(host, path string, row int) store.Op {
	return store.Op{Key: fmt.Appendf(nil, "%s%s\x00%d", hostGroup(host), path, row)}
}

func listing(all ...groups.Index) store.Op {
	return store.Op{Key: []byte(groups.Key), Value: groups.List(all).Record(), Delete: len(all) == 0}
}

func (s *mapStore) entries(prefixes [][]byte, visit func(int, []byte) (bool, error)) error {
	s.mu.Lock()
	keys := slices.Sorted(maps.Keys(s.data))
	s.mu.Unlock()
	for i, prefix := range prefixes {
		at, _ := slices.BinarySearch(keys, string(prefix))
		for more := true; more && at < len(keys) && strings.HasPrefix(keys[at], string(prefix)); at++ {
			var err error
			if more, err = visit(i, []byte(keys[at])); err != nil {
				return err
			}
		}
	}
	return nil
}

// lookUp returns the entries of a host as the file has them, each made from a member and the key of its row.
func (s *mapStore) lookUp(host string, asOf uint64) (entries []string, ok bool) {
	var members, row store.Value
	defer members.Release()
	file, asOf := s.Groups(asOf)
	if file == nil || !file.Members([]byte(hostGroup(host)), asOf, &members) {
		return nil, false
	}
	for rest := members.Bytes; len(rest) > 0; row.Release() {
		var m groups.Member
		m, rest = groups.Next(rest, 1)
		key, ok := file.Row(m.Row, asOf, &row)
		if !ok {
			return nil, false
		}
		entries = append(entries, hostGroup(host)+string(m.Tokens)+string(key[1:]))
	}
	return entries, true
}

// answers fails if the file is wrong about a host, and reports whether it answers.
func (s *mapStore) answers(host string) bool {
	s.t.Helper()
	var want []string
	_ = s.entries([][]byte{[]byte(hostGroup(host))}, func(_ int, key []byte) (bool, error) {
		want = append(want, string(key))
		return true, nil
	})
	got, ok := s.lookUp(host, math.MaxUint64)
	if ok && !slices.Equal(got, want) {
		s.t.Fatalf("commit %d, host %q: got %q, want %q", s.n, host, got, want)
	}
	return ok
}

func (s *mapStore) settle() { s.fill(0, "") }

func TestGroupsFollowRandomHistories(t *testing.T) {
	inBubble(t, func(t *testing.T, s *mapStore) {
		const rows, hosts = 20, 12
		r := rand.New(rand.NewPCG(1, 0))
		s.commit(listing(byHost))
		s.fill(rows, "row")
		change := func() {
			op := entry(fmt.Sprint(r.IntN(hosts)), fmt.Sprint("/", r.IntN(2)), r.IntN(3))
			op.Delete = r.IntN(2) == 0
			s.commit(op, put(r.IntN(rows), fmt.Sprint(r.Uint32())))
		}
		for range 200 {
			change()
			switch r.IntN(12) {
			case 0:
				s.close()
				s.open()
			case 1:
				s.Drop()
			case 2:
				s.commit(listing())
				change()
				s.commit(listing(byHost))
			case 3, 4:
				s.settle()
				if !s.answers(fmt.Sprint(r.IntN(hosts + 1))) {
					t.Fatalf("commit %d: a settled file does not answer", s.n)
				}
			case 5, 6, 7:
				time.Sleep(gather) // Run writes during the reads below
			}
			for host := range hosts {
				s.answers(fmt.Sprint(host))
			}
		}
	})
}

func TestGroupsThatChangeDuringABuild(t *testing.T) {
	inBubble(t, func(t *testing.T, s *mapStore) {
		s.commit(listing(byHost), entry("gone", "/", 0))
		s.fill(3, "row")
		s.Drop()
		s.scanning = func() {
			gone := entry("gone", "/", 0)
			gone.Delete = true
			s.commit(gone, entry("new", "/", 1))
		}
		s.settle()
		s.scanning = nil
		s.settle()
		if !s.answers("gone") || !s.answers("new") {
			t.Error("the file does not answer")
		}
	})
}

func TestALargeGroupIsLeftToTheStoreUntilItShrinks(t *testing.T) {
	inBubble(t, func(t *testing.T, s *mapStore) {
		long := entry("a", strings.Repeat("/", maxGroup), 0)
		s.commit(listing(byHost), put(0, "row"), entry("a", "", 0), entry("b", "", 0))
		s.settle()
		s.commit(long)
		for _, when := range []string{"after a commit", "after a build"} {
			s.settle()
			if s.answers("a") || !s.answers("b") {
				t.Errorf("%s: want an answer for b only", when)
			}
			s.Drop()
		}
		s.settle()
		long.Delete = true
		s.commit(long)
		s.settle()
		if !s.answers("a") {
			t.Error("no answer for a group that is small again")
		}
	})
}

func TestRowsWithOneRefAreLeftToTheStore(t *testing.T) {
	const a, b = 177586426511647, 72116361215473 // found by a search
	if groups.RefOf(put(a, "").Key) != groups.RefOf(put(b, "").Key) {
		t.Fatal("the two keys have different Refs")
	}
	inBubble(t, func(t *testing.T, s *mapStore) {
		twin := put(a, "a")
		s.commit(listing(byHost), twin, put(b, "b"), entry("host", "/", b))
		s.settle()
		if s.answers("host") {
			t.Error("the file has chosen one of two rows")
		}
		twin.Delete = true
		s.commit(twin)
		s.settle()
		if !s.answers("host") {
			t.Error("no answer after one of the rows is gone")
		}
	})
}

func TestASnapshotFromBeforeTheListHasNoGroups(t *testing.T) {
	inBubble(t, func(t *testing.T, s *mapStore) {
		s.commit(put(0, "row"))
		before := s.n
		s.commit(entry("a", "/", 0))
		s.commit(listing(byHost))
		s.settle()
		if got, ok := s.lookUp("a", before); ok || !s.answers("a") {
			t.Errorf("the snapshot reads %q, %t", got, ok)
		}
	})
}

func TestASealNamesTheGroups(t *testing.T) {
	inBubble(t, func(t *testing.T, s *mapStore) {
		s.commit(listing(byHost), put(0, "row"), entry("a", "/", 0))
		s.settle()
		s.close()
		s.open()
		if !s.answers("a") {
			t.Error("the sealed file is not used")
		}
		s.close()
		delete(s.data, groups.Key) // a release without groups opens the same commit
		s.open()
		if s.file.Load() != nil {
			t.Error("a file with groups is used where none are listed")
		}
	})
}

func TestEraseLeavesNothingOfADeadGroup(t *testing.T) {
	inBubble(t, func(t *testing.T, s *mapStore) {
		dead := entry("dead", "/secret", 0)
		s.commit(listing(byHost), put(0, "row"), dead, entry("live", "/", 0))
		s.settle()
		dead.Delete = true
		s.commit(dead)
		s.settle()
		key := keyOfGroup([]byte(hostGroup("dead")))
		place := le.AppendUint32(nil, uint32(keyed(key[:]).hash>>32))
		if !bytes.Contains(s.bytes(), key[:]) || !bytes.Contains(s.bytes(), []byte("/secret")) {
			t.Fatal("the file has nothing to erase")
		}
		if _, err := s.Erase(t.Context(), []byte("d"), func([]byte) bool { return false }, true); err != nil {
			t.Fatal(err)
		}
		for _, trace := range [][]byte{key[:], place, []byte("/secret")} {
			if bytes.Contains(s.bytes(), trace) {
				t.Errorf("the file still has %q", trace)
			}
		}
		if !s.answers("live") || !s.answers("dead") {
			t.Error("the file does not answer")
		}
	})
}
