package server

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"net/http"

	"github.com/typedfold/fold/internal/nova"
	"github.com/typedfold/fold/internal/sys/textin"
)

const streamPath = "/v1/{namespace}/{stream}"

// parameters lists the query parameters of the routes that have any.
var parameters = map[string][]string{
	"POST " + streamPath + "/records":   {"format"},
	"GET " + streamPath + "/records":    {"seq_num", "tail_offset", "timestamp", "count", "bytes", "clamp", "wait", "format", "previous_timestamp", "checked"},
	"DELETE " + streamPath + "/records": {"before"},
}

// admit returns the request's address, after it has checked the caller's right and then the request.
func (s *Server) admit(w http.ResponseWriter, q *http.Request, v Verb) (nova.Addr, error) {
	a := nova.Addr{Namespace: q.PathValue("namespace"), Stream: q.PathValue("stream")}
	if err := cmp.Or(a.Validate(), s.authorize(q.Context(), v, a.Namespace)); err != nil {
		return a, err
	}
	return a, checkRequest(w, q)
}

// checkRequest checks the input that the route does not use, and lists it in IgnoredHeader.
func checkRequest(w http.ResponseWriter, q *http.Request) error {
	var ig ignored
	err := ig.query(q.URL.RawQuery, parameters[q.Pattern])
	if err == nil && q.Method != http.MethodPost && q.Method != http.MethodPut && q.ContentLength != 0 {
		const maxUnusedBody = 64 << 10 // a longer one is ignored as a whole
		b, readErr := io.ReadAll(io.LimitReader(q.Body, maxUnusedBody))
		if readErr == nil {
			_, readErr = io.Copy(io.Discard, q.Body) // the end of the body lifts the read deadline
		}
		err = cmp.Or(readErr, ig.body(b))
	}
	if err != nil {
		return fmt.Errorf("%w: %w", nova.ErrInvalid, err)
	}
	if len(ig) > 0 {
		w.Header().Set(IgnoredHeader, ig.String())
	}
	return nil
}

// readJSON decodes the request's body into v. An empty body leaves v as it is.
func readJSON(q *http.Request, rules textin.JSON, v any) error {
	b, err := io.ReadAll(q.Body)
	if err == nil {
		b, err = textin.Decode(b)
	}
	if err == nil && len(b) > 0 {
		err = rules.Unmarshal(b, v)
	}
	switch {
	case err == nil:
		return nil
	case errors.As(err, new(*http.MaxBytesError)):
		return &nova.Error{Code: nova.CodeTooLarge, Err: err}
	}
	return fmt.Errorf("%w: body: %w", nova.ErrInvalid, err)
}
