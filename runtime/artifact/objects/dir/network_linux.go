package dir

import "syscall"

// networks lists, by statfs type, the file systems whose locks or syncs may not work across hosts.
var networks = map[uint32]string{
	0x6969: "nfs", 0x517B: "smb", 0xFF534D42: "cifs", 0xFE534D42: "smb2", 0x65735546: "fuse", 0x01021997: "9p",
	0x00C36400: "ceph", 0x5346414F: "afs", 0x6B414653: "kafs", 0x0BD00BD0: "lustre", 0x47504653: "gpfs",
	0x7461636F: "ocfs2", 0x01161970: "gfs2", 0x73757245: "coda", 0x564C: "ncp", 0x786F4256: "vboxsf",
	0x19830326: "beegfs",
}

// network returns the type of the directory's network file system, or "" if it is local.
func network(name string) string {
	var s syscall.Statfs_t
	if syscall.Statfs(name, &s) != nil {
		return ""
	}
	return networks[uint32(s.Type)]
}
