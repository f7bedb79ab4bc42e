package pebblestore

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"os"
	"regexp"
	"slices"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
)

// Pebble treats the first bad record of its manifest as the end. That is correct only if no record
// follows: each is synced before the next is written, so a crash can damage only the last. The
// format is that of Pebble's record package: 32 KiB blocks of chunks (checksum, length, kind,
// payload), zero-padded where no further chunk header fits.
const (
	blockBytes  = 32 << 10
	chunkHeader = 4 + 2 + 1
)

// Chunk kinds. A record starts with chunkFull or chunkFirst.
const (
	chunkFull = iota + 1
	chunkFirst
	chunkMiddle
	chunkLast
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// chunkAt returns the kind and size of the chunk at the start of b, or false if it is invalid.
func chunkAt(b []byte) (kind byte, size int, ok bool) {
	if len(b) < chunkHeader || b[6] < chunkFull || b[6] > chunkLast {
		return 0, 0, false
	}
	size = chunkHeader + int(binary.LittleEndian.Uint16(b[4:]))
	if size > len(b) {
		return 0, 0, false
	}
	sum := crc32.Checksum(b[6:size], castagnoli)
	return b[6], size, binary.LittleEndian.Uint32(b) == (sum>>15|sum<<17)+0xa282ead8
}

// checkManifest returns an error if the manifest is missing or has a good record after a bad one.
// It leaves a directory with no store, or one that Pebble rejects anyway, to Pebble.
func checkManifest(fsys vfs.FS, dir string) error {
	d, err := pebble.Peek(dir, fsys)
	if err != nil {
		return nil // pebble.Open returns the same error
	}
	if !d.Exists {
		return checkNoData(fsys, dir)
	}
	f, err := fsys.Open(d.ManifestFilename)
	if errors.Is(err, os.ErrNotExist) {
		return &DamageError{Path: dir, Offset: -1, Reason: fsys.PathBase(d.ManifestFilename) + " is missing"}
	}
	if err != nil {
		return err
	}
	bad, good, err := scanManifest(f)
	if err = errors.Join(err, f.Close()); err != nil {
		return fmt.Errorf("%s: %w", d.ManifestFilename, err)
	}
	if good >= 0 {
		return &DamageError{Path: d.ManifestFilename, Offset: bad, Reason: fmt.Sprintf("a record is damaged; the next good one is at %d", good)}
	}
	return nil
}

var dataFile = regexp.MustCompile(`^\d{6,}\.(sst|log)$`)

// checkNoData refuses a directory that has tables or write-ahead logs and no manifest marker. Pebble would create an
// empty database there and delete the tables.
func checkNoData(fsys vfs.FS, dir string) error {
	names, err := fsys.List(dir)
	if err != nil {
		return err
	}
	if slices.Contains(names, "CURRENT") { // an older format, which Pebble refuses
		return nil
	}
	if i := slices.IndexFunc(names, dataFile.MatchString); i >= 0 {
		return &DamageError{Path: dir, Offset: -1, Reason: "marker.manifest.* is missing, but there is data such as " + names[i]}
	}
	return nil
}

// scanManifest returns the offsets of the first bad chunk and of the next record, or -1 for none.
func scanManifest(r io.Reader) (bad, good int64, err error) {
	bad = -1
	block := make([]byte, blockBytes)
	for start := int64(0); ; start += blockBytes {
		n, err := io.ReadFull(r, block)
		if n == 0 && errors.Is(err, io.EOF) {
			return bad, -1, nil
		}
		if err != nil && !errors.Is(err, io.ErrUnexpectedEOF) {
			return bad, -1, err
		}
		for at := 0; n-at >= chunkHeader; {
			kind, size, ok := chunkAt(block[at:n])
			switch {
			case ok && bad >= 0 && kind <= chunkFirst:
				return bad, start + int64(at), nil
			case ok:
				at += size
			default: // a bad chunk's length is unreliable
				if bad < 0 {
					bad = start + int64(at)
				}
				at++
			}
		}
	}
}
