package foldhttp

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"net/http"
	"net/url"
	"os"
	"strconv"
	"strings"
	"syscall"

	"github.com/typedfold/fold/internal/sys/unixsock"
)

var (
	// ErrNotServing means that a store has no socket, or that nothing listens on it.
	ErrNotServing = errors.New("no process serves the store's socket")
	// ErrTruncated means that the rows ended before the snapshot did.
	ErrTruncated = errors.New("rows truncated")
)

// maxBody limits the JSON answers that are read whole.
const maxBody = 64 << 20

// Client reads from a Server. It is safe for concurrent use and needs no closing. Only a call's context bounds its time.
type Client struct {
	base   string
	http   *http.Client
	socket func() string // nil for a URL
}

// NewClient returns a client for target: the path of a store or its socket, or the http or https URL of a Server or its
// /statusz.
func NewClient(target string) *Client {
	if strings.Contains(target, "://") { // of any scheme, since errors quote a path but not a URL
		return &Client{base: target, http: &http.Client{}}
	}
	socket := func() string {
		if info, err := os.Stat(target); err != nil || info.Mode().Type() != fs.ModeSocket {
			return SocketPath(target)
		}
		return target
	}
	dial := func(ctx context.Context, _, _ string) (net.Conn, error) {
		path := socket()
		conn, err := unixsock.Dial(ctx, path)
		if errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.ECONNREFUSED) {
			return nil, fmt.Errorf("%w %s", ErrNotServing, path)
		}
		return conn, err
	}
	return &Client{base: "http://fold", socket: socket, http: &http.Client{Transport: &http.Transport{DialContext: dial, DisableKeepAlives: true}}}
}

// Status returns the state of the folds. A socket reports only its own.
func (c *Client) Status(ctx context.Context) (r Report, err error) {
	if err = c.getJSON(ctx, "/statusz", nil, &r); err == nil && r.Folds == nil {
		err = errors.New(`get /statusz: the answer has no field "folds", so it is not from package foldhttp`)
	}
	return r, err
}

// Rejected returns up to limit rejected keys. The limit is from 1 to 10,000.
func (c *Client) Rejected(ctx context.Context, limit int) (r Rejected, err error) {
	err = c.getJSON(ctx, "/rejected", url.Values{"limit": {strconv.Itoa(limit)}}, &r)
	return r, err
}

// Rows is ScanRows on one snapshot of a live fold, whose revision it returns. It needs the socket. If the stream breaks
// off, as it does when the fold is closed, the error matches ErrTruncated.
func (c *Client) Rows(ctx context.Context, prefix string, f func(Row) error) (revision uint64, err error) {
	return c.Query(ctx, RowQuery{Prefix: prefix}, f)
}

// Query is Rows for the rows that q selects.
func (c *Client) Query(ctx context.Context, q RowQuery, f func(Row) error) (revision uint64, err error) {
	body, err := c.call(ctx, http.MethodGet, "/rows", q.values())
	if err != nil {
		return 0, err
	}
	defer func() { _ = body.Close() }()
	dec := json.NewDecoder(body)
	for n := uint64(0); ; n++ {
		var line rowsLine
		switch err := dec.Decode(&line); {
		case err != nil:
			return 0, fmt.Errorf("%w after %d: %w", ErrTruncated, n, err)
		case line.End != nil && line.End.Rows == n:
			return line.End.Revision, nil
		case line.End != nil:
			return 0, fmt.Errorf("%w: got %d of %d", ErrTruncated, n, line.End.Rows)
		case line.Row == nil:
			return 0, fmt.Errorf("%w after %d: %s", ErrTruncated, n, line.Error)
		case line.RawKey != nil:
			line.Row.Key = string(line.RawKey)
		}
		if err := f(*line.Row); err != nil {
			return 0, err
		}
	}
}

func (c *Client) getJSON(ctx context.Context, route string, query url.Values, into any) error {
	body, err := c.call(ctx, http.MethodGet, route, query)
	if err != nil {
		return err
	}
	defer func() { _ = body.Close() }()
	if err := json.NewDecoder(http.MaxBytesReader(nil, body, maxBody)).Decode(into); err != nil {
		return fmt.Errorf("get %s: decode the answer: %w", route, err)
	}
	return nil
}

// call returns the body of a 200 answer. Its errors leave out the URL, which may hold credentials.
func (c *Client) call(ctx context.Context, method, route string, query url.Values) (io.ReadCloser, error) {
	op := strings.ToLower(method) + " " + route
	req, err := http.NewRequestWithContext(ctx, method, c.base, nil)
	if err != nil {
		return nil, fmt.Errorf("%s: the URL is malformed", op)
	}
	req.URL.Path = strings.TrimSuffix(strings.TrimRight(req.URL.Path, "/"), "/statusz") + route
	req.URL.RawQuery = strings.Trim(req.URL.RawQuery+"&"+query.Encode(), "&")
	resp, err := c.http.Do(req)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", op, errors.Unwrap(err)) // always a *url.Error
	}
	if resp.StatusCode != http.StatusOK {
		defer func() { _ = resp.Body.Close() }()
		text, _ := io.ReadAll(io.LimitReader(resp.Body, 200))
		return nil, fmt.Errorf("%s: status %d: %q", op, resp.StatusCode, strings.TrimSpace(string(text)))
	}
	return resp.Body, nil
}
