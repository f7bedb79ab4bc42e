//go:build unix

package rowcache

import "syscall"

// allocate returns zeroed memory that the garbage collector does not count. On the heap, it would let as much garbage pile up.
func allocate(n int) ([]byte, error) {
	if n == 0 {
		return nil, nil
	}
	return syscall.Mmap(-1, 0, n, syscall.PROT_READ|syscall.PROT_WRITE, syscall.MAP_ANON|syscall.MAP_PRIVATE)
}

func free(mem []byte) error {
	if mem == nil {
		return nil
	}
	return syscall.Munmap(mem)
}
