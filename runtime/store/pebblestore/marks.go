package pebblestore

import "github.com/cockroachdb/pebble/v2/vfs"

// markDir implements layout.MarkDir.
type markDir struct {
	fs   vfs.FS
	path string
}

func (d markDir) Set(name string, present bool) error {
	path := d.fs.PathJoin(d.path, name)
	if !present {
		return d.fs.Remove(path)
	}
	file, err := d.fs.Create(path, vfs.WriteCategoryUnspecified)
	if err != nil {
		return err
	}
	return file.Close()
}

func (d markDir) Has(name string) bool {
	_, err := d.fs.Stat(d.fs.PathJoin(d.path, name))
	return err == nil
}
