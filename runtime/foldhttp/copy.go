package foldhttp

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"path/filepath"

	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/artifact"
)

// copyAnswer is the answer of POST /copy.
type copyAnswer struct {
	// Dir is relative to the socket's directory, which the client may see under another path.
	Dir string `json:"dir"`
}

// serveCopy exports the fold beside its socket, and removes the export when the client disconnects.
func serveCopy(w http.ResponseWriter, r *http.Request, f *runtime.Fold) {
	scratch, err := artifact.NewScratch(filepath.Dir(SocketPath(f.Status().Store.Path)))
	if err != nil {
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
		return
	}
	defer func() { _ = scratch.Remove() }() // the next copy or start removes a leftover
	dir := filepath.Join(scratch.Dir(), "artifact")
	if _, err := f.Export(r.Context(), dir); err != nil {
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
		return
	}
	w.Header().Set("Content-Type", "application/json")
	answer := copyAnswer{filepath.Join(filepath.Base(scratch.Dir()), "artifact")}
	if json.NewEncoder(w).Encode(answer) == nil && http.NewResponseController(w).Flush() == nil {
		<-r.Context().Done()
	}
}

// Copy makes a live fold export itself to a temporary artifact, and returns its directory. It needs the socket. The fold
// removes the artifact when release is called, ctx ends or the fold is closed.
func (c *Client) Copy(ctx context.Context) (dir string, release func() error, err error) {
	if c.socket == nil {
		return "", nil, errors.New("post /copy: only a store's socket serves it")
	}
	body, err := c.call(ctx, http.MethodPost, "/copy", nil)
	if err != nil {
		return "", nil, err
	}
	var a copyAnswer
	if err = json.NewDecoder(body).Decode(&a); err == nil && !filepath.IsLocal(a.Dir) {
		err = fmt.Errorf("%q is not beside the socket", a.Dir)
	}
	if err != nil {
		return "", nil, fmt.Errorf("post /copy: %w", errors.Join(err, body.Close()))
	}
	return filepath.Join(filepath.Dir(c.socket()), a.Dir), body.Close, nil
}
