package rowfile

import (
	"bytes"
	"errors"
	"slices"

	"github.com/cespare/xxhash/v2"
	"github.com/zeebo/blake3"

	"github.com/typedfold/fold/internal/store/groups"
	"github.com/typedfold/fold/runtime/store"
)

// The file has a record for each group of index entries. Its value is the group's members, or is empty if the group is too large.

// maxGroup is the most bytes of members in a record. Each change of a member writes them all, and each lookup reads them all.
const maxGroup = 2 << 10

// groupKey is the key of a group's record: SpaceIndex, then a hash of the group's name, which may be long. The hash is
// cryptographic, since whoever could choose a value with the hash of another would get that value's row.
type groupKey [16]byte

func keyOfGroup(group []byte) groupKey {
	sum := blake3.Sum256(group)
	sum[0] = byte(store.SpaceIndex)
	return groupKey(sum[:])
}

func isGroupKey(key []byte) bool {
	return len(key) == len(groupKey{}) && key[0] == byte(store.SpaceIndex)
}

// Groups returns what a store or a snapshot returns as a groups.Source. asOf is as for Get. r may be nil.
func (r *Rows) Groups(asOf uint64) (groups.File, uint64) {
	if r == nil {
		return nil, 0
	}
	f := r.file.Load()
	if f == nil || f.groups == nil {
		return nil, 0
	}
	return r, min(f.done.Load(), asOf)
}

// Members implements groups.File.
func (r *Rows) Members(group []byte, asOf uint64, v *store.Value) (ok bool) {
	key := keyOfGroup(group)
	hash := xxhash.Sum64(key[:])
	f, lock := r.acquire(hash)
	if f == nil {
		return false
	}
	defer lock.RUnlock()
	if _, name := f.groups.Find(group); len(name) != len(group) {
		return false
	}
	b, ok := r.read(f, wanted{key: key[:], hash: hash}, xxhash.Sum64(group), asOf)
	if b == nil {
		return ok
	}
	v.Hold(b.record.value(), b)
	return len(v.Bytes) > 0
}

// Row implements groups.File.
func (r *Rows) Row(ref groups.Ref, asOf uint64, v *store.Value) (key []byte, ok bool) {
	hash := uint64(ref)
	f, lock := r.acquire(hash)
	if f == nil {
		return nil, false
	}
	defer lock.RUnlock()
	b, _ := r.read(f, wanted{hash: hash}, hash, asOf)
	if b == nil {
		return nil, false
	}
	v.Hold(b.record.value(), b)
	return b.record.key(), true
}

// regroup takes the list of groups that commit n sets. The file has others, so it is built again.
func (r *Rows) regroup(n uint64, op *store.Op) {
	var list groups.List
	if !op.Delete {
		list = groups.Parse(op.Value)
	}
	if bytes.Equal(list.Record(), r.groups.Record()) {
		return
	}
	r.written.markAll(n) // earlier commits have not marked the new groups
	r.mu.Lock()
	defer r.mu.Unlock()
	r.groups, r.following, r.queue = list, false, queue{}
}

// members gathers the value of a group's record.
type members struct {
	value    []byte
	tooLarge bool
}

// add adds an entry whose first bytes name the group, and reports whether more are needed.
func (m *members) add(ix *groups.Index, entry []byte, group int) (more bool) {
	if m.tooLarge {
		return false
	}
	value, ok := ix.AppendMember(m.value, entry, group)
	m.value = value
	if !ok || len(value) > maxGroup || len(entry) > maxKey { // a row with such a key may have no record
		m.value, m.tooLarge = value[:0], true
	}
	return !m.tooLarge
}

// scan calls add with the key and value of each record that a new file needs.
func (r *Rows) scan(list groups.List, add func(key, value []byte) error) error {
	if err := r.cfg.Scan(add); err != nil || list == nil {
		return err
	}
	var prefixes [][]byte
	for i := range list {
		prefixes = append(prefixes, list[i].Prefix)
	}
	var group []byte
	var key groupKey
	var m members
	endGroup := func() error {
		if len(group) == 0 {
			return nil
		}
		key = keyOfGroup(group)
		return add(key[:], m.value)
	}
	err := r.cfg.Entries(prefixes, func(i int, entry []byte) (more bool, err error) {
		if len(group) == 0 || !bytes.HasPrefix(entry, group) {
			if err := endGroup(); err != nil {
				return false, err
			}
			_, name := list.Find(entry)
			group, m = append(group[:0], name...), members{value: m.value[:0]}
		}
		m.add(&list[i], entry, len(group))
		return true, nil
	})
	if err != nil {
		return err
	}
	return endGroup()
}

// errTooManyGroups means that the records of the changed groups exceed Config.BufferBytes.
var errTooManyGroups = errors.New("too many groups have changed")

// appendGroups appends a record for each of some groups, with the members that the store has now. Those may be from a commit that
// has not been queued yet. Such a commit has marked the group, so nobody reads the record before it is replaced.
func (r *Rows) appendGroups(records []byte, list groups.List, names [][]byte) ([]byte, error) {
	if len(names) == 0 {
		return records, nil
	}
	slices.SortFunc(names, bytes.Compare)
	names = slices.CompactFunc(names, bytes.Equal)
	all, size := make([]members, len(names)), 0
	err := r.cfg.Entries(names, func(i int, entry []byte) (more bool, err error) {
		ix, _ := list.Find(entry)
		size -= len(all[i].value)
		more = all[i].add(ix, entry, len(names[i]))
		if size += len(all[i].value); size > r.cfg.BufferBytes {
			return false, errTooManyGroups
		}
		return more, nil
	})
	if err != nil {
		return nil, err
	}
	for i, m := range all {
		key := keyOfGroup(names[i])
		records = appendRecord(records, key[:], m.value, len(m.value) == 0 && !m.tooLarge)
	}
	return records, nil
}
