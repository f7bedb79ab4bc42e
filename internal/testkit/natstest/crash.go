package natstest

import (
	"io/fs"
	"os"
	"path/filepath"
)

// Crash restarts the server as after kill -9 of a busy one: it has no current index, and rebuilds each stream from its message
// blocks. No write is lost.
func (s *Server) Crash() error {
	s.Stop()
	err := filepath.WalkDir(s.dir, func(path string, file fs.DirEntry, err error) error {
		if err == nil && file.Name() == "index.db" {
			return os.Remove(path)
		}
		if os.IsNotExist(err) { // the server removes folders in the background
			return nil
		}
		return err
	})
	if err != nil {
		return err
	}
	return s.run()
}
