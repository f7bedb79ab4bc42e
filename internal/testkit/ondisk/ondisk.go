// Package ondisk searches a node's files for a value.
package ondisk

import (
	"bytes"
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/objstorage"
	"github.com/cockroachdb/pebble/v2/sstable"
)

// Holding returns the names of the files under dir that have the text. It decodes sstables, with their old and deleted entries.
func Holding(t testing.TB, dir, text string) (names []string) {
	t.Helper()
	err := filepath.WalkDir(dir, func(path string, e fs.DirEntry, err error) error {
		var data []byte
		if err == nil && e.Type().IsRegular() {
			data, err = os.ReadFile(path)
		}
		if errors.Is(err, fs.ErrNotExist) { // the node has just removed it
			return nil
		}
		if err == nil && filepath.Ext(path) == ".sst" && bytes.HasSuffix(data, []byte(magic)) {
			data, err = appendEntries(data)
		}
		if bytes.Contains(data, []byte(text)) {
			names = append(names, e.Name())
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return names
}

// magic ends an sstable that has been written completely.
const magic = "\xf0\x9f\xaa\xb3\xf0\x9f\xaa\xb3"

// appendEntries appends an sstable's keys and values to it.
func appendEntries(data []byte) ([]byte, error) {
	var file objstorage.MemObj
	if err := file.Write(bytes.Clone(data)); err != nil {
		return nil, err
	}
	var o pebble.Options
	o.EnsureDefaults()
	r, err := sstable.NewReader(context.Background(), &file, o.MakeReaderOptions())
	if err != nil {
		return nil, err
	}
	defer r.Close()
	it, err := r.NewIter(sstable.NoTransforms, nil, nil, sstable.AssertNoBlobHandles)
	if err != nil {
		return nil, err
	}
	defer it.Close()
	for entry := it.First(); entry != nil; entry = it.Next() {
		value, _, err := entry.Value(nil)
		if err != nil {
			return nil, err
		}
		data = append(append(data, entry.K.UserKey...), value...)
	}
	return data, it.Error()
}
