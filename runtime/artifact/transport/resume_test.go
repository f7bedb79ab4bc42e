package transport

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/memstore"
	"github.com/typedfold/fold/runtime/artifact/objects"
)

// brittle is a driver whose streams of payloads break off after some bytes each.
type brittle struct {
	*objects.Guarded
	after        int64
	opened, sent int64
	meanwhile    func()
}

func (b *brittle) Get(ctx context.Context, key string) (io.ReadCloser, objects.Info, error) {
	return b.GetFrom(ctx, key, 0)
}

func (b *brittle) GetFrom(ctx context.Context, key string, offset int64) (io.ReadCloser, objects.Info, error) {
	if !strings.HasSuffix(key, payloadSuffix) {
		return b.Guarded.GetFrom(ctx, key, offset)
	}
	if b.opened++; b.opened > 1 && b.meanwhile != nil {
		b.meanwhile()
	}
	r, info, err := b.Guarded.GetFrom(ctx, key, offset)
	if err != nil {
		return r, info, err
	}
	n := min(b.after, info.Size-offset)
	b.sent += n
	broken := io.Reader(failing{fmt.Errorf("%w: reset", objects.ErrUnavailable)})
	if offset+n == info.Size {
		broken = strings.NewReader("")
	}
	return struct {
		io.Reader
		io.Closer
	}{io.MultiReader(io.LimitReader(r, n), broken), r}, info, nil
}

// TestDownloadResumes: a payload over a line that breaks again and again arrives within one call, each byte once.
func TestDownloadResumes(t *testing.T) {
	e := export(t, spec{log: logA, rev: 5, fill: 3000})
	for _, after := range []int64{1, 511, 512, 513, 1000, e.m.PackedSize() - 1} {
		synctest.Test(t, func(t *testing.T) {
			s, err := memstore.Open(objects.Options{})
			testkit.Must(t, err)
			line := &brittle{Guarded: s, after: after}
			g, err := objects.Guard(line, "brittle", objects.Options{Attempts: 2})
			testkit.Must(t, err)
			wantPublished(t, transportOn(t, s), e, liveAt(logA, 1, 5))
			var heard Progress
			tr, err := New(Options{Store: g, Prefix: "fleet/", Key: "routes", Progress: func(p Progress) {
				if p.Done <= heard.Done {
					t.Errorf("progress of %d bytes after %d", p.Done, heard.Done)
				}
				heard = p
			}})
			testkit.Must(t, err)
			testkit.Must(t, tr.Download(t.Context(), e.m, t.TempDir()+"/artifact", taken))
			if total := e.m.PackedSize(); line.sent != total || line.opened != (total+after-1)/after || heard.Done != total {
				t.Errorf("breaks after %d of %d bytes: %d sent in %d streams, progress %d", after, total, line.sent, line.opened, heard.Done)
			}
		})
	}
}

// TestDownloadMeetsAPrune: an artifact that is pruned during a break is reported as gone, not as a failure of the store.
func TestDownloadMeetsAPrune(t *testing.T) {
	e := export(t, spec{log: logA, rev: 5})
	synctest.Test(t, func(t *testing.T) {
		s, err := memstore.Open(objects.Options{})
		testkit.Must(t, err)
		all := transportOn(t, s)
		wantPublished(t, all, e, liveAt(logA, 1, 5))
		line := &brittle{Guarded: s, after: 700, meanwhile: func() {
			testkit.Must(t, errors.Join(s.Delete(t.Context(), all.pointerKey()), s.Delete(t.Context(), all.manifestKey(Name(e.m))), s.Delete(t.Context(), all.payloadKey(Name(e.m)))))
		}}
		g, err := objects.Guard(line, "brittle", objects.Options{})
		testkit.Must(t, err)
		if err := transportOn(t, g).Download(t.Context(), e.m, t.TempDir()+"/artifact", taken); !errors.Is(err, ErrGone) || line.opened < 2 {
			t.Errorf("%v after %d streams", err, line.opened)
		}
	})
}

// A process that is restarted during a download fetches only the files that it lacks.
func TestALaterDownloadSkipsTheFilesThatHaveArrived(t *testing.T) {
	const fileBytes = 2 << 20
	e := export(t, spec{log: logA, rev: 5, fill: fileBytes})
	s, err := memstore.Open(objects.Options{})
	testkit.Must(t, err)
	wantPublished(t, transportOn(t, s), e, liveAt(logA, 1, 5))
	o := taken
	o.Resume = filepath.Join(t.TempDir(), "kept")
	fetch := func(after int64) (opened int64, err error) {
		line := &brittle{Guarded: s, after: after}
		err = transportOn(t, line).Import(testkit.Context(t), e.m, filepath.Join(t.TempDir(), "store"), o)
		return line.opened, err
	}
	if _, err := fetch(e.m.PackedSize() - 1); !errors.Is(err, objects.ErrUnavailable) {
		t.Fatalf("a download that lacks its last byte returns %v", err)
	}
	if opened, err := fetch(fileBytes / 10); err != nil || opened != 2 {
		t.Fatalf("the next download returns %v after %d short reads, want no error after 2", err, opened)
	}

	kept := testkit.Value(filepath.Glob(filepath.Join(o.Resume, "*")))
	testkit.Must(t, os.WriteFile(kept[0], make([]byte, testkit.Value(os.Stat(kept[0])).Size()), 0o600))
	stale := filepath.Join(o.Resume, "of another artifact")
	testkit.Must(t, os.WriteFile(stale, nil, 0o600))
	if opened, err := fetch(e.m.PackedSize()); err != nil || opened != 1 {
		t.Errorf("with a damaged file the download returns %v after %d reads, want no error after one", err, opened)
	}
	if _, err := os.Stat(stale); err == nil {
		t.Errorf("%s was kept", stale)
	}
}
