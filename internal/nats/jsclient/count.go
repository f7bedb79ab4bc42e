package jsclient

import (
	"context"
	"math"

	"github.com/nats-io/nats.go/jetstream"
)

// CountSubjects returns a stream's info, and the number of its subjects that match a filter. The server counts them
// just after it has read the info, and blocks the stream's writes while it visits them. So the request is sent only
// once.
func (a API) CountSubjects(ctx context.Context, stream, filter string) (*jetstream.StreamInfo, uint64, error) {
	ctx, cancel := context.WithTimeout(ctx, a.timeout)
	defer cancel()

	var answer struct {
		jetstream.StreamInfo
		Total uint64 `json:"total"`
	}
	// A page past the end has no subjects, but states their total.
	body := map[string]any{"subjects_filter": filter, "offset": math.MaxInt32}
	if _, err := a.Send(ctx, "STREAM.INFO."+stream, body, &answer); err != nil {
		return nil, 0, err
	}
	if !fromLeader(&answer.StreamInfo) {
		return nil, 0, errNoQuorum
	}
	return &answer.StreamInfo, answer.Total, nil
}
