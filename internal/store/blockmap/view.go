package blockmap

import (
	"bytes"

	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/store"
)

// View is an immutable state of a Map. It implements store.Getter.
type View struct {
	blocks  tree
	pending changes // they override the blocks
	cursor  kv.Cursor
	memory  int
}

// Cursor returns the cursor of the view's last batch.
func (v *View) Cursor() kv.Cursor { return v.cursor }

// MemoryBytes returns about how much of the heap the view's blocks take.
func (v *View) MemoryBytes() uint64 { return uint64(v.memory) }

// Get fills out with the value of key.
func (v *View) Get(key []byte, out *store.Value) (bool, error) {
	if i, found := v.pending.search(key); found {
		w := v.pending.list[i]
		if !w.deletes {
			out.Hold(v.pending.entry(w).value, nil)
		}
		return !w.deletes, nil
	}
	b := v.blocks.atOrBefore(key)
	if b.data == nil || b.first[0] != key[0] { // a block has the keys of one space
		return false, nil
	}
	if b.single && !bytes.Equal(b.first, key) {
		return false, nil
	}
	if !b.compressed {
		value, found := find(b.data, key)
		if found {
			out.Hold(value, nil)
		}
		return found, nil
	}
	d := decoders.Get().(*decoder)
	data, err := d.uncompress(b)
	if err != nil {
		return false, err
	}
	value, found := find(data, key)
	if !found {
		return false, d.Close()
	}
	out.Hold(value, d)
	return true, nil
}

// Iter opens an iterator. It never fails.
func (v *View) Iter(o store.IterOptions) (store.Iterator, error) {
	o.Lower, o.Upper = bytes.Clone(o.Lower), bytes.Clone(o.Upper)
	it := &iterator{view: v, options: o, step: 1, decoder: decoders.Get().(*decoder)}
	if o.Reverse {
		it.step = -1
	}
	return it, nil
}

// iterator merges a view's blocks with its pending changes.
type iterator struct {
	view    *View
	options store.IterOptions
	step    int      // 1, or -1 in reverse
	decoder *decoder // nil after Close

	first   []byte  // of the block that is decoded
	entries []entry // of that block
	// nextEntry and nextChange are the positions that have not been visited yet. Either may be out of range.
	nextEntry, nextChange int

	current entry
	started bool
	err     error
}

func (it *iterator) Next() bool {
	switch {
	case it.started:
		return it.current.key != nil && it.advance()
	case !it.options.Reverse:
		return it.seek(it.options.Lower, true)
	case it.options.Upper != nil:
		return it.seek(it.options.Upper, false)
	}
	_, last, _ := it.view.blocks.Max()
	it.load(last)
	it.started, it.nextEntry, it.nextChange = true, len(it.entries)-1, len(it.view.pending.list)-1
	return it.advance()
}

func (it *iterator) SeekTo(key []byte) bool {
	switch {
	case it.options.Reverse && it.aboveBounds(key):
		return it.seek(it.options.Upper, false)
	case !it.options.Reverse && it.belowBounds(key):
		return it.seek(it.options.Lower, true)
	}
	return it.seek(key, true)
}

func (it *iterator) belowBounds(key []byte) bool { return bytes.Compare(key, it.options.Lower) < 0 }

func (it *iterator) aboveBounds(key []byte) bool {
	return it.options.Upper != nil && bytes.Compare(key, it.options.Upper) >= 0
}

// seek moves to the first entry at or past key. Only a reverse iterator can leave key itself out.
func (it *iterator) seek(key []byte, inclusive bool) bool {
	key = bytes.Clone(key) // it may be a part of Key's result, which load overwrites
	position := func(i int, found bool) int {
		startsAtKey := found && inclusive
		if !it.options.Reverse || startsAtKey {
			return i
		}
		return i - 1
	}
	it.started = true
	it.load(it.view.blocks.atOrBefore(key))
	it.nextEntry, it.nextChange = position(searchEntries(it.entries, key)), position(it.view.pending.search(key))
	return it.advance()
}

func (it *iterator) load(b block) {
	if it.decoder != nil && it.err == nil && !bytes.Equal(b.first, it.first) {
		it.first = b.first
		it.entries, it.err = it.decoder.decode(b)
	}
}

// peek returns the next entry of the blocks, or one without a key.
func (it *iterator) peek() entry {
	if it.nextEntry < 0 {
		if b := it.view.blocks.before(it.first); b.data != nil {
			it.load(b)
			it.nextEntry = len(it.entries) - 1
		}
	} else if it.nextEntry == len(it.entries) {
		if b := it.view.blocks.after(it.first); b.data != nil && !it.aboveBounds(b.first) {
			it.load(b)
			it.nextEntry = 0
		}
	}
	if it.nextEntry < 0 || it.nextEntry >= len(it.entries) {
		return entry{}
	}
	return it.entries[it.nextEntry]
}

// take moves past the next key of the blocks and the changes. At the end, it returns an entry without a key.
func (it *iterator) take() (e entry, deleted bool) {
	e, pending := it.peek(), &it.view.pending
	if it.nextChange >= 0 && it.nextChange < len(pending.list) {
		w := pending.list[it.nextChange]
		if order := it.step * bytes.Compare(pending.key(w), e.key); e.key == nil || order <= 0 {
			it.nextChange += it.step
			if order == 0 {
				it.nextEntry += it.step
			}
			return pending.entry(w), w.deletes
		}
	}
	it.nextEntry += it.step
	return e, false
}

func (it *iterator) advance() bool {
	it.current = entry{}
	for it.decoder != nil {
		e, deleted := it.take()
		ended := e.key == nil || it.belowBounds(e.key) || it.aboveBounds(e.key)
		if ended || it.err != nil {
			break
		}
		if !deleted {
			it.current = e
			return true
		}
	}
	return false
}

func (it *iterator) Key() []byte { return it.current.key }

func (it *iterator) Value() ([]byte, error) { return it.current.value, it.err }

func (it *iterator) Err() error { return it.err }

func (it *iterator) Close() error {
	d := it.decoder
	if d == nil {
		return nil
	}
	it.decoder, it.entries, it.current = nil, nil, entry{}
	return d.Close()
}
