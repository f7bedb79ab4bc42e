package transport

import (
	"archive/tar"
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/runtime/artifact"
)

// slipstream returns a transport with the pointer and the payload that the Rust library published at revision 1562.
func slipstream(t *testing.T) (tr *Transport, m artifact.Manifest, payload []byte) {
	t.Helper()
	const dir = "../testdata/slipstream/published/"
	pointer, err := os.ReadFile(dir + "two.manifest.json")
	testkit.Must(t, err)
	m, err = artifact.Parse(pointer)
	testkit.Must(t, err)
	payload, err = os.ReadFile(dir + "two.payloads/" + Name(m) + ".tar")
	testkit.Must(t, err)
	tr = transportOn(t, memory(t))
	testkit.Must(t, tr.store.SwapPointer(testkit.Context(t), tr.pointerKey(), pointer, ""))
	testkit.Must(t, tr.store.Put(testkit.Context(t), tr.payloadKey(Name(m)), bytes.NewReader(payload)))
	return tr, m, payload
}

func TestTakesOverFromSlipstream(t *testing.T) {
	tr, m, _ := slipstream(t)
	live := liveAt(logA, 1000, 2000)
	got, err := tr.Bootstrap(testkit.Context(t), filepath.Join(t.TempDir(), "store"), live, taken)
	if err != nil || got.Rank() != 1562 || !got.HasScope || !got.Scope.IsAll() {
		t.Fatalf("%+v, %v", got, err)
	}
	if out := publish(t, tr, export(t, spec{log: logA, rev: 1561}), live); out.Published || out.By.Revision != 1562 {
		t.Errorf("an older artifact: %+v", out)
	}
	wantPointer(t, tr, exported{m: m})
	wantPublished(t, tr, export(t, spec{log: logA, rev: 1563}), live)
}

func TestPayloadNamedByHashAlone(t *testing.T) {
	for _, name := range []string{"bf892585a1d80788", "bf892585"} {
		tr, m, payload := slipstream(t)
		testkit.Must(t, tr.store.Delete(testkit.Context(t), tr.payloadKey(Name(m))))
		testkit.Must(t, tr.store.Put(testkit.Context(t), tr.payloadKey(name), bytes.NewReader(payload)))
		testkit.Must(t, download(t, tr, m))
	}
}

func TestPayloadsOfOtherTarWriters(t *testing.T) {
	tr, m, payload := slipstream(t)
	dir := filepath.Join(t.TempDir(), "artifact")
	testkit.Must(t, tr.Download(testkit.Context(t), m, dir, taken))
	snap, err := os.ReadFile(filepath.Join(dir, "data", "fold.snap"))
	testkit.Must(t, err)
	type entry struct {
		name string
		kind byte
		body []byte
	}
	pack := func(entries ...entry) []byte {
		var b bytes.Buffer
		w := tar.NewWriter(&b)
		for _, e := range entries {
			testkit.Must(t, w.WriteHeader(&tar.Header{Name: e.name, Typeflag: e.kind, Size: int64(len(e.body)), Uname: "zoë"}))
			_, err := w.Write(e.body)
			testkit.Must(t, err)
		}
		testkit.Must(t, w.Close())
		return b.Bytes()
	}
	manifest, data := entry{"./MANIFEST.json", tar.TypeReg, m.Bytes()}, entry{"./data/fold.snap", tar.TypeReg, snap}
	for name, c := range map[string]struct {
		payload []byte
		refusal string
	}{
		"manifest last":    {pack(data, manifest), ""},
		"padded":           {slices.Concat(payload, make([]byte, 10240)), ""},
		"endless":          {slices.Concat(payload, make([]byte, 2<<20)), "longer than"},
		"truncated":        {payload[:len(payload)/2], "unexpected EOF"},
		"not a tar":        {snap, "not a valid tar"},
		"no manifest":      {pack(data), "missing"},
		"no data":          {pack(manifest), "missing"},
		"twice":            {pack(manifest, data, data), "repeated"},
		"extra file":       {pack(manifest, data, entry{"../x", tar.TypeReg, nil}), "not in the manifest"},
		"link":             {pack(manifest, entry{data.name, tar.TypeSymlink, nil}), "not a regular file"},
		"longer file":      {pack(manifest, entry{data.name, tar.TypeReg, slices.Concat(snap, []byte{0})}), "bytes, the manifest says"},
		"other data":       {pack(manifest, entry{data.name, tar.TypeReg, make([]byte, len(snap))}), "hash"},
		"another manifest": {pack(entry{manifest.name, tar.TypeReg, bytes.ToUpper(m.Bytes())}, data), "hash"},
	} {
		testkit.Must(t, tr.store.Put(testkit.Context(t), tr.payloadKey(Name(m)), bytes.NewReader(c.payload)))
		err := download(t, tr, m)
		if c.refusal == "" && err != nil || c.refusal != "" && (!errors.Is(err, artifact.ErrInvalid) || !strings.Contains(err.Error(), c.refusal)) {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestPointerOfAnotherBuild(t *testing.T) {
	e, live := export(t, spec{log: logA, rev: 5}), liveAt(logA, 1, 9)
	for pointer, want := range map[string]string{
		`{"schema_version":4,"cursor_hex":"0000000000000006"}`:         "superseded",
		`{"schema_version":4,"cursor_hex":"0000000000000004"}`:         "refused",
		`{"cursor_hex":{},"schema_version":4}`:                         "refused",
		`{"schema_version":2,"cursor_hex":"0000000000000006","new":1}`: "superseded",
		`{"schema_version":2,"cursor_hex":"0000000000000004","new":1}`: "published",
		`{"schema_version":2,"cursor_hex":"00000000000000ff","new":1}`: "published", // past the log's end
		`{"schema_version":4,"cursor_hex":"0000000000000006"`:          "published", // damaged
	} {
		tr := transportOn(t, memory(t))
		testkit.Must(t, tr.store.SwapPointer(testkit.Context(t), tr.pointerKey(), []byte(pointer), ""))
		out, err := tr.Publish(testkit.Context(t), e.dir, e.m, live)
		var newer *SchemaError
		ok := map[string]bool{"published": out.Published, "superseded": out.By.Revision == 6, "refused": errors.As(err, &newer)}[want]
		now, _, readErr := tr.store.ReadPointer(testkit.Context(t), tr.pointerKey())
		testkit.Must(t, readErr)
		if !ok || (string(now) == pointer) == out.Published {
			t.Errorf("%s: %+v, %v, want %s", pointer, out, err, want)
		}
		if newer != nil { // follow the hint
			testkit.Must(t, tr.store.Delete(testkit.Context(t), newer.Pointer))
			wantPublished(t, tr, e, live)
		}
	}
}
