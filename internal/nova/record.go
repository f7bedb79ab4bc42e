package nova

import (
	"fmt"
	"unicode/utf8"
)

// Header is a name-value pair of a record. Names must be UTF-8 and may repeat.
type Header struct {
	Name  string
	Value []byte
}

// Record is one entry of a stream.
type Record struct {
	Body    []byte
	Headers []Header
	// Timestamp is in milliseconds of Unix time, never less than that of the record before. The leader sets it.
	Timestamp int64
}

// The overhead in bytes that limits count for each record and each header.
const (
	RecordBytes = 8
	HeaderBytes = 2
)

// Bytes returns the record's size as limits count it, including the overhead.
func (r *Record) Bytes() int {
	n := RecordBytes + len(r.Body)
	for i := range r.Headers {
		n += HeaderBytes + len(r.Headers[i].Name) + len(r.Headers[i].Value)
	}
	return n
}

// BatchBytes returns the sum of the records' Bytes.
func BatchBytes(records []Record) int {
	n := 0
	for i := range records {
		n += records[i].Bytes()
	}
	return n
}

// CheckBatch checks a batch: 1 to 1,000 records, of at most maxBytes together, whose headers have names of UTF-8.
func CheckBatch(records []Record, maxBytes int) error {
	if err := CheckSizes(len(records), BatchBytes(records), maxBytes); err != nil {
		return err
	}
	for i := range records {
		for j := range records[i].Headers {
			if err := CheckHeaderName(records[i].Headers[j].Name); err != nil {
				return err
			}
		}
	}
	return nil
}

// CheckHeaderName checks the name of a record's header.
func CheckHeaderName(name string) error {
	if !utf8.ValidString(name) {
		return fmt.Errorf("%w: a header's name %q is not UTF-8", ErrInvalid, name)
	}
	return nil
}

// CheckSizes checks a batch's number of records and its size n.
func CheckSizes(records, n, maxBytes int) error {
	if records == 0 || records > MaxBatchRecords {
		return fmt.Errorf("%w: a batch must have 1 to %d records, not %d", ErrInvalid, MaxBatchRecords, records)
	}
	if n > maxBytes {
		return fmt.Errorf("%w: the batch has %d bytes with overhead, at most %d are allowed", ErrInvalid, n, maxBytes)
	}
	return nil
}

// HeartbeatsHeader names the response header that a server sets if it sends heartbeats on a following read.
const HeartbeatsHeader = "Nova-Heartbeats"

// Position is a sequence number in a stream, with a time in Unix milliseconds.
type Position struct {
	SeqNum    uint64
	Timestamp int64
}
