// Package hugepage asks the system for huge pages, which make random access to a large table faster.
package hugepage

import "unsafe"

const size = 2 << 20

// Advise asks for huge pages for the part of s that fills whole ones. It works best before s is first written, and does
// nothing outside Linux.
func Advise[T any](s []T) {
	p := unsafe.SliceData(s)
	b := unsafe.Slice((*byte)(unsafe.Pointer(p)), uintptr(len(s))*unsafe.Sizeof(*p))
	if skip := int(-uintptr(unsafe.Pointer(p)) % size); len(b)-skip >= size {
		advise(b[skip:][:(len(b)-skip)/size*size])
	}
}
