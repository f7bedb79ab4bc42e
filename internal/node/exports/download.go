package exports

import (
	"context"
	"os"
	"path/filepath"

	"github.com/typedfold/fold/internal/store/layout"
	"github.com/typedfold/fold/runtime/artifact"
)

// The files of a download stay until they have been used, so that a node which is restarted fetches only the rest.

// Fetched returns the bytes that the running download has, and their total.
func (s *Source) Fetched() (done, total int64) {
	if p := s.a.downloaded.Load(); p != nil {
		return p.Done, p.Total
	}
	return 0, 0
}

func (a *Artifacts) downloadFolder() string { return filepath.Join(a.scratch(), layout.DownloadFolder) }

// dropDownload removes the kept files, unless they are in use.
func (a *Artifacts) dropDownload() {
	if a.fetching.Load() == 0 {
		_ = os.RemoveAll(a.downloadFolder()) // the next call tries again
	}
}

// download is an artifact that was fetched with ctx.
type download struct {
	*artifact.Opened
	ctx  context.Context
	a    *Artifacts
	keep bool
}

// KeepFiles makes Close keep the files for the next Fetch.
func (d *download) KeepFiles() { d.keep = true }

// Close keeps the files if the node is closing.
func (d *download) Close() error {
	d.a.fetching.Add(-1)
	if d.ctx.Err() == nil && !d.keep {
		d.a.dropDownload()
	}
	return d.Opened.Close()
}

// RemoveScratch removes the copies of stores that a killed process has left in the directory of a node without
// artifacts. fold confirm makes those.
func RemoveScratch(dir string) {
	scratch := filepath.Join(dir, layout.ArtifactsFolder)
	_ = artifact.CleanStages(scratch) // the next start tries again
	_ = os.RemoveAll(filepath.Join(scratch, layout.DownloadFolder))
}
