package logstore

import (
	"bufio"
	"errors"
	"hash/crc32"
	"io"

	"github.com/typedfold/fold/runtime/kv"
)

// loaded is the result of reading a file.
type loaded struct {
	table  table
	cursor kv.Cursor
	// base and good are the ends of the base group and the last complete group. In format 2, both
	// are the file's size.
	base, good int64
	format     int
	torn       int64 // bytes after good
}

// load reads a file of either format. It writes nothing.
func load(path string, r io.ReaderAt, size int64) (*loaded, error) {
	head := make([]byte, min(size, headerV3Len))
	if _, err := r.ReadAt(head, 0); err != nil && !(errors.Is(err, io.EOF) && size == int64(len(head))) {
		return nil, ioError("read", path, err)
	}
	version, err := fileVersion(path, head)
	if err != nil {
		return nil, err
	}
	if version == versionV2 {
		return loadV2(path, r, size)
	}
	if string(head) != string(appendHeaderV3(nil)) {
		return nil, corrupt(path, 0, "header checksum mismatch")
	}
	l := &loader{path: path, r: r, size: size, off: headerV3Len, out: loaded{table: newTable(), format: versionV3}}
	l.in = bufio.NewReaderSize(io.NewSectionReader(r, headerV3Len, size-headerV3Len), int(min(size, 256<<10)))
	if err := l.run(); err != nil {
		return nil, err
	}
	l.out.torn = size - l.out.good
	return &l.out, nil
}

// fileVersion returns the format of the file that begins with head.
func fileVersion(path string, head []byte) (int, error) {
	if len(head) < headerV2Len {
		return 0, corrupt(path, 0, "truncated header: %d bytes", len(head))
	}
	if string(head[:4]) != magic {
		return 0, badFormat(path, 0, "the file does not begin with %q", magic)
	}
	v := int(head[4]) | int(head[5])<<8
	if v != versionV2 && v != versionV3 {
		return 0, badFormat(path, 0, "format %d; this build reads 2 and 3", v)
	}
	return v, nil
}

// loader walks the groups of a format 3 file.
type loader struct {
	path string
	r    io.ReaderAt
	in   *bufio.Reader
	size int64
	off  int64 // of the next frame
	out  loaded

	buf    []byte          // payload of the current frame
	staged []bufferedFrame // earlier frames of the group being read
}

// bufferedFrame is a frame that is buffered until its group is complete.
type bufferedFrame struct {
	payload []byte
	count   uint32
	off     int64
}

func (l *loader) run() error {
	kind := byte(kindBase)
	for based := false; ; {
		h, state, err := l.frame()
		if err != nil {
			return err
		}
		if state != frameWhole {
			if !based {
				return corrupt(l.path, l.off, "the file ends inside its base group")
			}
			return nil
		}
		if h.kind != kind {
			return corrupt(l.path, l.off, "frame of kind %q, want %q", h.kind, kind)
		}
		at := l.off
		l.off += frameHeadLen + int64(h.length)
		if h.more() && based {
			l.staged = append(l.staged, bufferedFrame{payload: append([]byte(nil), l.buf...), count: h.count, off: at})
			continue
		}
		if err := l.fold(h, at); err != nil {
			return err
		}
		if !h.more() {
			l.out.good = l.off
			if !based {
				based, kind, l.out.base = true, kindBatch, l.off
			}
		}
	}
}

// fold applies the group's buffered frames and the current one.
func (l *loader) fold(h frameHead, at int64) error {
	for _, p := range l.staged {
		if _, err := decodePayload(p.payload, p.count, false, &l.out.table); err != nil {
			return corrupt(l.path, p.off, "%v", err)
		}
	}
	l.staged = nil
	c, err := decodePayload(l.buf, h.count, !h.more(), &l.out.table)
	if err != nil {
		return corrupt(l.path, at, "%v", err)
	}
	l.out.cursor = c
	return nil
}

type frameState int

const (
	frameWhole frameState = iota
	frameTorn             // end of file, or a partial write
)

// frame reads the frame at l.off into l.buf.
func (l *loader) frame() (h frameHead, _ frameState, err error) {
	left := l.size - l.off
	if left < frameHeadLen {
		return h, frameTorn, nil
	}
	var head [frameHeadLen]byte
	if _, err := io.ReadFull(l.in, head[:]); err != nil {
		return h, 0, ioError("read", l.path, err)
	}
	h, ok := parseFrameHead(head[:], l.off)
	end := l.off + frameHeadLen + int64(h.length)
	if !ok {
		return l.tornOrCorrupt("frame header checksum mismatch")
	}
	if end > l.size {
		return h, frameTorn, nil
	}
	if cap(l.buf) < int(h.length) {
		l.buf = make([]byte, h.length)
	}
	l.buf = l.buf[:h.length]
	if _, err := io.ReadFull(l.in, l.buf); err != nil {
		return h, 0, ioError("read", l.path, err)
	}
	if crc32.Checksum(l.buf, castagnoli) != h.crc {
		return l.tornOrCorrupt("frame checksum mismatch")
	}
	return h, frameWhole, nil
}

// tornOrCorrupt treats the bad frame at l.off as a torn tail, or as corruption if it had been synced.
func (l *loader) tornOrCorrupt(reason string) (frameHead, frameState, error) {
	was, err := l.wasSynced()
	if err != nil {
		return frameHead{}, 0, ioError("read", l.path, err)
	}
	if was {
		return frameHead{}, 0, corrupt(l.path, l.off, "%s in data that had been synced", reason)
	}
	return frameHead{}, frameTorn, nil
}

// wasSynced reports whether a frame header with flagSynced starts at any offset after l.off.
func (l *loader) wasSynced() (bool, error) {
	in := bufio.NewReaderSize(io.NewSectionReader(l.r, l.off+1, l.size-l.off-1), 64<<10)
	for at := l.off + 1; ; at++ {
		b, err := in.Peek(frameHeadLen)
		if errors.Is(err, io.EOF) {
			return false, nil
		}
		if err != nil {
			return false, err
		}
		if b[17]&flagSynced != 0 && b[18] == 0 && b[19] == 0 {
			if _, ok := parseFrameHead(b, at); ok {
				return true, nil
			}
		}
		if _, err := in.Discard(1); err != nil {
			return false, err
		}
	}
}
