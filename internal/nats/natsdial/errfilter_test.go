package natsdial

import (
	"io"
	"strings"
	"testing"
	"testing/iotest"

	"github.com/typedfold/fold/internal/testkit"
)

func TestFilterFindsAnErrorWhereverAReadEnds(t *testing.T) {
	const (
		message = "MSG a 1 18\r\n-ERR 'a'\r\n-ERR 'b'\r\n"
		fatal   = "-ERR 'Something New'\r\n"
		kept    = "-ERR 'Stale Connection'\r\n"
		sent    = message + fatal + fatal + kept + fatal + message
	)
	for i := range len(sent) {
		for j := i; j < min(i+9, len(sent)); j++ {
			var got strings.Builder
			in := io.MultiReader(strings.NewReader(sent[:i]), strings.NewReader(sent[i:j]), strings.NewReader(sent[j:]))
			f := &errFilter{in: iotest.DataErrReader(in), link: new(link), between: func() bool {
				return got.Len() == 0 || got.Len() == len(message) || got.Len() == len(message+kept)
			}}
			if _, err := io.Copy(&got, f); err != nil || got.String() != message+kept+message {
				t.Fatalf("reads that end at %d and %d: got %q, %v", i, j, got.String(), err)
			}
		}
	}
}

var payloadLines = map[string]string{"text": "a: item\n", "YAML": "- item\n", "PEM": "-----BEGIN CERTIFICATE-----\r\n"}

func messageOf(line string) string {
	return "MSG a 1 16000\r\n" + strings.Repeat(line, 16000)[:16000] + "\r\n"
}

func TestFilterPassesLinesWithADashInOneRead(t *testing.T) {
	for name, line := range payloadLines {
		message := messageOf(line)
		f := &errFilter{in: strings.NewReader(message)}
		if n, err := f.Read(make([]byte, 32<<10)); n != len(message) || err != nil || f.held != nil {
			t.Errorf("%s: %d of %d bytes, copied: %v, error: %v", name, n, len(message), f.held != nil, err)
		}
	}
}

func BenchmarkFilter(b *testing.B) {
	for name, line := range payloadLines {
		b.Run(name, func(b *testing.B) {
			message, in, p := messageOf(line), new(strings.Reader), make([]byte, 32<<10)
			f := &errFilter{in: in}
			b.SetBytes(int64(len(message)))
			for b.Loop() {
				in.Reset(message)
				testkit.Value(f.Read(p))
			}
		})
	}
}
