package layout

import (
	"fmt"
	"os"

	"github.com/typedfold/fold/internal/sys/fileowner"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/store"
)

// A file beside the store has a recent watermark of its log. That is true of the log whatever the store has committed,
// so it needs no commit. If anything about the file fails, the next start takes a gap for older than it is.

// watermarkFormat has the log's creation time, the revision and the time, with times in Unix nanoseconds.
const watermarkFormat = "%d %d %d\n"

// watermarkFile returns that file, or "" for a store without a path.
func watermarkFile(s store.Store) string {
	if _, err := os.Stat(s.Info().Path); err != nil {
		return ""
	}
	return store.SidePath(s.Info().Path, watermarkName)
}

// SaveWatermark records a watermark of the log that was created at a time.
func SaveWatermark(s store.Store, created int64, w kv.Watermark) {
	if path := watermarkFile(s); path != "" {
		_ = fileowner.WriteFile(path, fmt.Appendf(nil, watermarkFormat, created, w.Revision, w.UnixNano))
	}
}

// LastWatermark returns the saved watermark if it is of that log, and otherwise zero.
func LastWatermark(s store.Store, created int64) kv.Watermark {
	text, _ := os.ReadFile(watermarkFile(s))

	var log int64
	var w kv.Watermark
	_, err := fmt.Sscanf(string(text), watermarkFormat, &log, &w.Revision, &w.UnixNano)
	if err != nil || log != created {
		return kv.Watermark{}
	}
	return w
}

// floorFormat has the life in nanoseconds, the bytes and the messages. The largest size follows, unless it is 0. Older
// releases read only the first three.
const floorFormat = "%d %d %d"

// FloorRecord returns the value of MetaFloor, or "" for none.
func FloorRecord(f kv.Floor) string {
	if f == (kv.Floor{}) {
		return ""
	}

	record := fmt.Sprintf(floorFormat, f.Life.Nanoseconds(), f.Bytes, f.Messages)
	if f.Largest != 0 {
		record += fmt.Sprintf(" %d", f.Largest)
	}
	return record
}

// parseFloor returns the zero floor, which promises nothing, for a record that it can't read.
func parseFloor(record []byte) kv.Floor {
	var f kv.Floor
	if n, _ := fmt.Sscanf(string(record), floorFormat+" %d", &f.Life, &f.Bytes, &f.Messages, &f.Largest); n < 3 {
		return kv.Floor{}
	}
	return f
}
