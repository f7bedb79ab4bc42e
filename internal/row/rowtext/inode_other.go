//go:build !unix

package rowtext

import "io/fs"

func inodeOf(fs.FileInfo) uint64 { return 0 }
