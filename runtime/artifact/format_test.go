package artifact

import (
	"bytes"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/runtime/kv"
)

// smallManifest describes one file, which contains "rows".
const smallManifest = `{
  "schema_version": 3,
  "backend": "append-log",
  "backend_version": "3",
  "cursor_hex": "000000000000002a",
  "created_at_unix": 1700000000,
  "scope": "All",
  "files": [
    {
      "path": "data/fold.snap",
      "size": 4,
      "blake3": "33978d32b54a07155d35dd6603849ed76a0b7646d5887bfcead142ea81433920"
    }
  ]
}
`

func zeros(n int) string { return strings.Repeat("\x00", n) }

// releasedHeader returns a tar header with these fields. Readers compare all of its bytes.
func releasedHeader(name, size, checksum string) string {
	return name + zeros(100-len(name)) + "0000600\x000000000\x000000000\x00" + size + "00000000000\x00" +
		checksum + "\x00 0" + zeros(100) + "ustar\x0000" + zeros(64) + "0000000\x000000000\x00" + zeros(167)
}

func TestFormatOfPayload(t *testing.T) {
	want := releasedHeader("MANIFEST.json", "00000000510\x00", "011272") + smallManifest + zeros(184) +
		releasedHeader("data/fold.snap", "00000000004\x00", "011707") + "rows" + zeros(508) + zeros(1024)

	m, err := Parse([]byte(smallManifest))
	testkit.Must(t, err)
	testkit.Released(t, "a manifest's hash", m.Hash().String(),
		"3d659a8946b03bdb1b804f2484effd4832b021fa70ec2e52062184aaab664f72")

	in := Manifest{
		Backend: "append-log", Format: "3", Cursor: kv.CursorAt(42), Created: time.Unix(1_700_000_000, 0),
		HasScope: true, Files: m.Files,
	}
	written, err := in.sealed()
	testkit.Must(t, err)
	testkit.Released(t, "the manifest of a whole bucket", written.Bytes(), smallManifest)

	dir := t.TempDir()
	testkit.Must(t, os.Mkdir(filepath.Join(dir, "data"), 0o700))
	testkit.Must(t, os.WriteFile(filepath.Join(dir, "MANIFEST.json"), []byte(smallManifest), 0o600))
	testkit.Must(t, os.WriteFile(filepath.Join(dir, "data", "fold.snap"), []byte("rows"), 0o600))

	var payload bytes.Buffer
	if err := Pack(testkit.Context(t), dir, m, &payload); err != nil {
		t.Errorf("pack a released artifact: %v", err)
	}
	testkit.Released(t, "an artifact's payload", payload.Bytes(), want)

	r := tarReader{r: strings.NewReader(want)}
	ctx, rows := t.Context(), make([]byte, 4)
	testkit.Must(t, r.file(ctx, ManifestName, int64(len(smallManifest)), func() error { return r.manifest(&m) }))
	testkit.Must(t, r.file(ctx, "data/fold.snap", 4, func() error { return r.full(rows, "data/fold.snap") }))
	testkit.Released(t, "a payload's file, as it is read", rows, "rows")
}

func TestFormatOfLargeFileHeader(t *testing.T) {
	want := releasedHeader("data/a", "\x80\x00\x00\x00\x00\x00\x00\x02\x00\x00\x00\x00", "007421")
	testkit.Released(t, "the tar header of a file of 8 GiB", tarHeader("data/a", 8<<30), want)
}
