package foldhttp

import (
	"context"
	"net/http"

	"github.com/typedfold/fold/runtime"
)

// replayAnswer is the body of /replay.
type replayAnswer struct {
	Report  *runtime.ReplayReport `json:"report,omitempty"`
	Message string                `json:"error,omitempty"`
	Advice  string                `json:"hint,omitempty"`
}

func (a *replayAnswer) Error() string { return a.Message }
func (a *replayAnswer) Hint() string  { return a.Advice }

func serveReplay(w http.ResponseWriter, r *http.Request, f *runtime.Fold) {
	report, err := f.Replay(r.Context())
	a := replayAnswer{Report: report}
	if err != nil {
		a.Message, a.Advice = err.Error(), runtime.Hint(err)
	}
	writeJSON(w, a)
}

// Replay runs Fold.Replay in the process of a projection. It needs the socket.
func (c *Client) Replay(ctx context.Context) (*runtime.ReplayReport, error) {
	a := new(replayAnswer)
	err := c.getJSON(ctx, "/replay", nil, a)
	if err == nil && a.Report == nil {
		err = a
	}
	return a.Report, err
}
