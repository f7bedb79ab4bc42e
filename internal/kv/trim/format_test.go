package trim

import (
	"testing"

	"github.com/typedfold/fold/internal/testkit"
)

func TestFormatOfRecord(t *testing.T) {
	record := Record{UpTo: 0xabc, Limit: Size{Bytes: 1 << 20, Messages: 10}}
	const want = "0000000000000abc 0000000000100000 000000000000000a"

	testkit.Released(t, "the key of the cleaners' record", RecordKey, "_fold.check.trimmed")
	testkit.Released(t, "the cleaners' record", record.Bytes(), want)

	if got := ParseRecord([]byte(want), 5000); got != record {
		t.Errorf("read %+v, want %+v", got, record)
	}
}
