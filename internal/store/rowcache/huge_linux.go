package rowcache

import "syscall"

func adviseHuge(mem []byte) {
	_ = syscall.Madvise(mem, syscall.MADV_HUGEPAGE) // fails on a kernel without them
}
