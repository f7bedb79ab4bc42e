package server

import (
	"context"
	_ "embed"
	"encoding/json"
	"fmt"
	"net/http"
	"strconv"
	"time"

	"github.com/typedfold/fold/internal/nova"
	"github.com/typedfold/fold/internal/nova/node"
	"github.com/typedfold/fold/internal/sys/textin"
)

// routes adds the JSON interface, and openapi.yaml, which describes it.
func (s *Server) routes(mux *http.ServeMux) {
	for pattern, h := range s.handlers() {
		mux.Handle(pattern, s.authenticated(pattern, s.json(pattern, h)))
	}
	for pattern, h := range s.probes() {
		mux.Handle(pattern, h)
	}
	mux.HandleFunc("GET /openapi.yaml", func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "application/yaml")
		_, _ = w.Write(openAPI) // a client that is gone needs no answer
	})
}

//go:embed openapi.yaml
var openAPI []byte

func (s *Server) handlers() map[string]handler {
	const stream = streamPath
	return map[string]handler{
		"POST " + stream + "/records":   s.postRecords,
		"GET " + stream + "/records":    s.getRecords,
		"DELETE " + stream + "/records": s.trimRecords,
		"GET " + stream + "/tail":       s.getTail,
		"GET " + stream + "/fence":      s.getFence,
		"PUT " + stream + "/fence":      s.putFence,
		"DELETE " + stream + "/fence":   s.deleteFence,
		"PUT " + stream:                 s.putStream,
		"GET " + stream:                 s.getStream,
		"DELETE " + stream:              s.deleteStream,
		"GET /v1/{namespace}":           s.listStreams,
		"GET /v1":                       s.listStreams,
	}
}

// handler handles one request and returns a value to send as JSON, or (nil, nil) if it wrote the response itself.
type handler func(w http.ResponseWriter, q *http.Request) (any, error)

// json wraps a handler as the interceptor wraps an RPC.
func (s *Server) json(pattern string, h handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, q *http.Request) {
		q.Body = http.MaxBytesReader(w, q.Body, int64(s.o.MaxBody))
		var body any
		err := s.call(q.Context(), pattern, q.Header, func(ctx context.Context) (err error) {
			if err := requireJSON(q); err != nil {
				return err
			}
			body, err = h(w, q.WithContext(ctx))
			return err
		})
		switch {
		case err != nil && retriesAsEvent(q, node.ErrorOf(err)):
			eventsTo(w, q).fail(node.ErrorOf(err))
		case err != nil:
			writeProblem(w, node.ErrorOf(err))
		case body != nil:
			writeJSON(w, http.StatusOK, body)
		}
	})
}

func writeJSON(w http.ResponseWriter, status int, body any) {
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(status)
	_ = json.NewEncoder(w).Encode(body) // a client that is gone needs no answer
}

// positionJSON is a position in a stream.
type positionJSON struct {
	SeqNum    uint64 `json:"seq_num"`
	Timestamp int64  `json:"timestamp"`
}

func jsonOf(p nova.Position) positionJSON { return positionJSON(p) }

func (s *Server) streamOf(w http.ResponseWriter, q *http.Request, v Verb) (*node.Stream, error) {
	a, err := s.admit(w, q, v)
	if err != nil {
		return nil, err
	}
	return s.node.Stream(q.Context(), a)
}

func (s *Server) unary(q *http.Request) (context.Context, context.CancelFunc) {
	return context.WithTimeout(q.Context(), s.o.UnaryTimeout)
}

func (s *Server) postRecords(w http.ResponseWriter, q *http.Request) (any, error) {
	st, err := s.streamOf(w, q, VerbAppend)
	if err != nil {
		return nil, err
	}
	var body struct {
		Records []nova.JSONRecord `json:"records"`
		Match   *uint64           `json:"match_seq_num"`
		Token   string            `json:"fencing_token"`
	}
	f, err := formatOf(q.URL.Query())
	if err != nil {
		return nil, err
	}
	rules := batchJSON
	if f == formatJSON {
		rules.Raw = "body"
	}
	if err := readJSON(q, rules, &body); err != nil {
		return nil, err
	}
	a := node.Append{Records: make([]nova.Record, len(body.Records)),
		Token: body.Token}
	if body.Match != nil {
		a.HasMatch, a.Match = true, *body.Match
	}
	for i, r := range body.Records {
		if a.Records[i], err = r.Decode(string(f)); err != nil {
			return nil, fmt.Errorf("%w: record %d: %w", nova.ErrInvalid, i+1, err)
		}
	}
	ctx, cancel := s.unary(q)
	defer cancel()
	r, err := s.append(ctx, st, a)
	if err != nil {
		return nil, err
	}
	return map[string]positionJSON{"start": jsonOf(r.Start), "end": jsonOf(r.End), "tail": jsonOf(r.Tail)}, nil
}

func (s *Server) getTail(w http.ResponseWriter, q *http.Request) (any, error) {
	st, err := s.streamOf(w, q, VerbRead)
	if err != nil {
		return nil, err
	}
	ctx, cancel := s.unary(q)
	defer cancel()
	now, err := st.ReadState(ctx)
	return map[string]positionJSON{"tail": jsonOf(now.Tail)}, err
}

func (s *Server) getFence(w http.ResponseWriter, q *http.Request) (any, error) {
	st, err := s.streamOf(w, q, VerbRead)
	if err != nil {
		return nil, err
	}
	ctx, cancel := s.unary(q)
	defer cancel()
	now, err := st.ReadState(ctx)
	return map[string]string{"fencing_token": now.Token}, err
}

func (s *Server) putFence(w http.ResponseWriter, q *http.Request) (any, error) {
	if _, err := s.admit(w, q, VerbFence); err != nil {
		return nil, err
	}
	var body struct {
		Token *string `json:"fencing_token"`
	}
	if err := readJSON(q, textin.JSON{}, &body); err != nil {
		return nil, err
	}
	if body.Token == nil {
		return nil, fmt.Errorf("%w: fencing_token is missing; DELETE clears the token", nova.ErrInvalid)
	}
	return s.fence(w, q, *body.Token)
}

func (s *Server) deleteFence(w http.ResponseWriter, q *http.Request) (any, error) {
	return s.fence(w, q, "")
}

func (s *Server) fence(w http.ResponseWriter, q *http.Request, token string) (any, error) {
	st, err := s.streamOf(w, q, VerbFence)
	if err != nil {
		return nil, err
	}
	ctx, cancel := s.unary(q)
	defer cancel()
	tail, err := st.Fence(ctx, token)
	return map[string]positionJSON{"tail": jsonOf(tail)}, err
}

func (s *Server) trimRecords(w http.ResponseWriter, q *http.Request) (any, error) {
	st, err := s.streamOf(w, q, VerbAdmin)
	if err != nil {
		return nil, err
	}
	before, err := strconv.ParseUint(q.URL.Query().Get("before"), 10, 64)
	if err != nil {
		return nil, fmt.Errorf("%w: before must be the sequence number of the first record to keep", nova.ErrInvalid)
	}
	ctx, cancel := s.unary(q)
	defer cancel()
	first, err := st.Trim(ctx, before)
	return map[string]positionJSON{"first": jsonOf(first)}, err
}

// retentionJSON is a stream's retention. MaxAge is a Go duration, such as "72h".
type retentionJSON struct {
	MaxAge     string `json:"max_age,omitempty"`
	MaxBytes   uint64 `json:"max_bytes,omitempty"`
	MaxRecords uint64 `json:"max_records,omitempty"`
}

// streamJSON is an entry in a list of streams.
type streamJSON struct {
	Addr      string         `json:"addr"`
	Created   time.Time      `json:"created"`
	Replicas  int            `json:"replicas"`
	Memory    bool           `json:"memory"`
	Retention *retentionJSON `json:"retention,omitempty"`
	Bytes     uint64         `json:"bytes"`

	Unavailable bool `json:"unavailable,omitempty"`
}

func streamJSONOf(d node.Description) streamJSON {
	s := streamJSON{Addr: d.Addr.String(), Created: d.Created, Replicas: d.Replicas, Memory: d.Memory, Bytes: d.Bytes}
	s.Unavailable = d.Unavailable
	if r := d.Retention; r != (node.Retention{}) {
		s.Retention = &retentionJSON{MaxBytes: r.MaxBytes, MaxRecords: r.MaxRecords}
		if r.MaxAge > 0 {
			s.Retention.MaxAge = r.MaxAge.String()
		}
	}
	return s
}

func (s *Server) putStream(w http.ResponseWriter, q *http.Request) (any, error) {
	a, err := s.admit(w, q, VerbAdmin)
	if err != nil {
		return nil, err
	}
	var body struct {
		Replicas  int            `json:"replicas"`
		Memory    bool           `json:"memory"`
		Retention *retentionJSON `json:"retention"`
	}
	if err := readJSON(q, textin.JSON{}, &body); err != nil {
		return nil, err
	}
	c := node.Config{Replicas: body.Replicas, Memory: body.Memory}
	if r := body.Retention; r != nil {
		c.Retention.MaxBytes, c.Retention.MaxRecords = r.MaxBytes, r.MaxRecords
		if r.MaxAge != "" {
			age, err := time.ParseDuration(r.MaxAge)
			if err != nil {
				return nil, fmt.Errorf("%w: max_age: %w", nova.ErrInvalid, err)
			}
			c.Retention.MaxAge = age
		}
	}
	ctx, cancel := s.unary(q)
	defer cancel()
	if err := s.node.Create(ctx, a, c); err != nil {
		return nil, err
	}
	writeJSON(w, http.StatusCreated, map[string]string{"addr": a.String()})
	return nil, nil
}

func (s *Server) getStream(w http.ResponseWriter, q *http.Request) (any, error) {
	st, err := s.streamOf(w, q, VerbRead)
	if err != nil {
		return nil, err
	}
	ctx, cancel := s.unary(q)
	defer cancel()
	d, err := st.Describe(ctx)
	return struct {
		streamJSON
		First        positionJSON `json:"first"`
		Tail         positionJSON `json:"tail"`
		FencingToken string       `json:"fencing_token"`
		Leader       string       `json:"leader"`
	}{streamJSONOf(d.Description), jsonOf(d.First), jsonOf(d.Tail), d.Token, d.Leader}, err
}

func (s *Server) deleteStream(w http.ResponseWriter, q *http.Request) (any, error) {
	a, err := s.admit(w, q, VerbAdmin)
	if err != nil {
		return nil, err
	}
	ctx, cancel := s.unary(q)
	defer cancel()
	if err := s.node.Delete(ctx, a); err != nil {
		return nil, err
	}
	w.WriteHeader(http.StatusNoContent)
	return nil, nil
}

func (s *Server) listStreams(w http.ResponseWriter, q *http.Request) (any, error) {
	ctx, cancel := s.unary(q)
	defer cancel()
	all, err := s.list(ctx, q.PathValue("namespace"))
	if err == nil { // list has checked the caller's right
		err = checkRequest(w, q)
	}
	out := make([]streamJSON, len(all))
	for i, d := range all {
		out[i] = streamJSONOf(d)
	}
	return map[string][]streamJSON{"streams": out}, err
}
