package wire

import (
	"reflect"
	"unsafe"
)

// Arena allocates the short-lived messages of one Codec in blocks. Nothing is reused, so a message stays valid for as long as
// it is kept, but it keeps its block too. It is for one goroutine. A nil Arena allocates one by one.
type Arena struct {
	bytes   []byte
	structs unsafe.Pointer
	size    uintptr // of a struct
	left    uintptr // structs
}

const (
	arenaBytes   = 8 << 10
	arenaStructs = 64
)

func (a *Arena) newStruct(t reflect.Type) unsafe.Pointer {
	if a == nil {
		return reflect.New(t).UnsafePointer()
	}
	if a.left == 0 {
		a.structs, a.size, a.left = reflect.New(reflect.ArrayOf(arenaStructs, t)).UnsafePointer(), t.Size(), arenaStructs
	}
	a.left--
	return unsafe.Add(a.structs, (arenaStructs-1-a.left)*a.size)
}

// clone returns a copy of b without spare capacity.
func (a *Arena) clone(b []byte) []byte {
	if a == nil || len(b) > arenaBytes/8 {
		own := make([]byte, len(b))
		copy(own, b)
		return own
	}
	if len(a.bytes) < len(b) {
		a.bytes = make([]byte, arenaBytes)
	}
	n := copy(a.bytes, b)
	own := a.bytes[:n:n]
	a.bytes = a.bytes[n:]
	return own
}
