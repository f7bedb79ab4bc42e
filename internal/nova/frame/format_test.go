package frame

import (
	"reflect"
	"testing"

	"github.com/typedfold/fold/internal/testkit"
)

func TestFormatOfFrames(t *testing.T) {
	for _, c := range []struct {
		format string
		frame  Frame
		want   string
	}{
		{"a stream's first frame", Frame{}, "\x01\x00\x00\x00\x00\x00"},
		{
			"a stream's fence record", Frame{Epoch: 2, State: State{Next: 7, Token: "t", Fence: 9, Timestamp: 5}},
			"\x01\x02\x07\x09\x05\x01t",
		},
		{
			"a frame of records", rich(),
			"\x01\xac\x02\x07\x03\xe8\x07\x06gen-42" + // version, epoch, next number, fence, time, token
				"\x00\x02" + // flags, count
				"\x00\x00\x01a" + "\x05\x00\x00" + // each record: time since the last, headers, body
				"\x03\x05other\x09\x01" + // flags, token, match, count
				"\x00" + "\x02\x01n\x01v\x01n\x00" + "\x01b",
		},
	} {
		testkit.Released(t, c.format, Append(nil, &c.frame), c.want)

		if got, err := Parse([]byte(c.want)); err != nil || !reflect.DeepEqual(got, c.frame) {
			t.Errorf("%s: read %+v, %v; want %+v", c.format, got, err, c.frame)
		}
	}
}
