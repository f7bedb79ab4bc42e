package record

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync"
)

const suffix = ".jsonl"

// File holds the records of one process, one to a line. It is safe for concurrent use.
type File struct {
	mu   sync.Mutex
	file *os.File
	err  error
}

// Create creates the file of a process in dir.
func Create(dir, process string) (*File, error) {
	file, err := os.Create(filepath.Join(dir, process+suffix))
	if err != nil {
		return nil, err
	}
	return &File{file: file}, nil
}

// Add writes a record without buffering it, so that it survives kill -9. Err reports a failure.
func (f *File) Add(r Record) {
	line, err := json.Marshal(r)
	f.mu.Lock()
	defer f.mu.Unlock()
	if err == nil {
		_, err = f.file.Write(append(line, '\n'))
	}
	if f.err == nil {
		f.err = err
	}
}

// Err returns the first error of Add.
func (f *File) Err() error {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.err
}

// Close closes the file. It also returns the first error of Add.
func (f *File) Close() error { return errors.Join(f.Err(), f.file.Close()) }

// ReadAll returns the records of all files in dir. It leaves out a last line that a kill has cut short.
func ReadAll(dir string) ([]Record, error) {
	names, err := filepath.Glob(filepath.Join(dir, "*"+suffix))
	if err != nil {
		return nil, err
	}
	var all []Record
	for _, name := range names {
		text, err := os.ReadFile(name)
		if err != nil {
			return nil, err
		}
		for line := range bytes.Lines(text) {
			if !bytes.HasSuffix(line, []byte("\n")) {
				break
			}
			var r Record
			if err := json.Unmarshal(line, &r); err != nil {
				return nil, fmt.Errorf("read %s: %w", name, err)
			}
			all = append(all, r)
		}
	}
	return all, nil
}
