package server

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"github.com/typedfold/fold/internal/nova"
	"github.com/typedfold/fold/internal/nova/textin"
)

const streamPath = "/v1/{namespace}/{stream}"

// parameters lists the query parameters of the routes that have any.
var parameters = map[string][]string{
	"POST " + streamPath + "/records":   {"format"},
	"GET " + streamPath + "/records":    {"seq_num", "tail_offset", "timestamp", "count", "bytes", "clamp", "wait", "format"},
	"DELETE " + streamPath + "/records": {"before"},
}

// admit returns the request's address, after it has checked the caller's right and then the request.
func (s *Server) admit(q *http.Request, v Verb) (nova.Addr, error) {
	a := nova.Addr{Namespace: q.PathValue("namespace"), Stream: q.PathValue("stream")}
	if err := cmp.Or(a.Validate(), s.may(q.Context(), v, a.Namespace)); err != nil {
		return a, err
	}
	return a, checkRequest(q)
}

// checkRequest refuses input that the route would ignore, such as a condition in the query of an append. Cache busters, whose
// names begin with an underscore, and format are harmless on any route.
func checkRequest(q *http.Request) error {
	query, err := url.ParseQuery(q.URL.RawQuery)
	if err != nil {
		return fmt.Errorf("%w: query: %w", nova.ErrInvalid, err)
	}
	for name, values := range query {
		switch known := parameters[q.Pattern]; {
		case strings.HasPrefix(name, "_"):
		case name != "format" && !slices.Contains(known, name):
			return fmt.Errorf("%w: unknown query parameter %.64q; this call takes %v", nova.ErrInvalid, name, known)
		case len(slices.Compact(values)) > 1:
			return fmt.Errorf("%w: query parameter %s has more than one value", nova.ErrInvalid, name)
		}
	}
	if q.Method != http.MethodPost && q.Method != http.MethodPut && q.ContentLength != 0 {
		return readJSON(q, textin.JSON{}, &struct{}{})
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
	if err == nil || errors.As(err, new(*http.MaxBytesError)) {
		return err
	}
	return fmt.Errorf("%w: body: %w", nova.ErrInvalid, err)
}
