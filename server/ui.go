package server

import (
	"cmp"
	"context"
	"net/http"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"
	"maragu.dev/gomponents"

	"github.com/typedfold/fold/internal/nova"
	"github.com/typedfold/fold/internal/nova/node"
	"github.com/typedfold/fold/internal/sys/statuspage"
)

const (
	// uiStreams and uiSessions limit the rows of one status page. Each stream costs two requests to NATS.
	uiStreams, uiSessions = 25, 100
	// uiTimeout is how long the page waits for NATS before it shows what it has.
	uiTimeout = 4 * time.Second
	uiReads   = 4 // concurrent
)

// uiRoutes adds the status page. An address in the path is where its list of streams begins.
func (s *Server) uiRoutes(mux *http.ServeMux) {
	page := func(w http.ResponseWriter, content gomponents.Node) { statuspage.Serve(w, "nova", content) }
	for path, root := range map[string]string{"/ui/": "./", "/ui/{namespace}/{stream}/": "../../"} {
		mux.Handle("GET "+path+"{$}", s.ui(root, page))
		mux.Handle("GET "+path+"events", s.ui(root, statuspage.ServeEvent))
	}
}

// ui also accepts a bearer token as the password of basic authentication, which is what a browser can ask for. No other
// route does, because a browser repeats that password on requests that other sites cause.
func (s *Server) ui(root string, serve func(http.ResponseWriter, gomponents.Node)) http.HandlerFunc {
	return func(w http.ResponseWriter, q *http.Request) {
		header := q.Header
		if _, token, ok := q.BasicAuth(); ok {
			header = http.Header{"Authorization": {"Bearer " + token}}
		}
		err := s.call(q.Context(), "GET /ui/", header, func(ctx context.Context) error {
			v := s.view(ctx, nova.Addr{Namespace: q.PathValue("namespace"), Stream: q.PathValue("stream")})
			v.Root = root
			serve(w, v.html())
			return nil
		})
		if nova.As(err, nova.CodeUnauthenticated) != nil {
			w.Header().Set("WWW-Authenticate", `Basic realm="nova", charset="UTF-8"`)
			http.Error(w, "Sign in with any user name, and a bearer token as the password.", http.StatusUnauthorized)
		} else if err != nil {
			writeProblem(w, node.ErrorOf(err))
		}
	}
}

// view is the part of the server's state that one caller may see.
type view struct {
	Root               string // the relative URL of the first page
	Node, Caller       string
	Time               time.Time
	Stats              Stats
	InFlight           uint64
	NotReady, Unlisted string

	Streams        []streamView
	From, To, Of   int
	Previous, Next *nova.Addr

	Sessions     []sessionView
	MoreSessions int
}

type streamView struct {
	node.Description
	node.Stored
	Problem string
}

type sessionView struct {
	*openSession
	Admin bool // the caller may see who opened it
}

func (s *Server) view(ctx context.Context, from nova.Addr) *view {
	ctx, cancel := context.WithTimeout(ctx, uiTimeout)
	defer cancel()
	v := &view{Node: s.node.ID(), Caller: callerOf(ctx).name, Time: time.Now(), Stats: s.Stats()}
	v.InFlight = uint64(v.Stats.Bytes)
	notReady := make(chan string, 1)
	go func() { notReady <- s.notReady(ctx, callerOf(ctx)) }()
	s.viewStreams(ctx, v, from)
	s.viewSessions(ctx, v)
	v.NotReady = <-notReady
	return v
}

func (s *Server) viewStreams(ctx context.Context, v *view, from nova.Addr) {
	all, err := s.list(ctx, "")
	if err != nil {
		v.Unlisted = problemText(err)
		return
	}
	slices.SortFunc(all, func(a, b node.Description) int { return compareAddrs(a.Addr, b.Addr) })
	start, _ := slices.BinarySearchFunc(all, from, func(d node.Description, a nova.Addr) int { return compareAddrs(d.Addr, a) })
	if start == len(all) {
		start = max(start-uiStreams, 0)
	}
	end := min(start+uiStreams, len(all))
	v.From, v.To, v.Of = start+1, end, len(all)
	if start > 0 {
		v.Previous = &all[max(start-uiStreams, 0)].Addr
	}
	if end < len(all) {
		v.Next = &all[end].Addr
	}
	v.Streams = make([]streamView, end-start)
	var g errgroup.Group
	g.SetLimit(uiReads)
	for i, d := range all[start:end] {
		if d.Unavailable {
			v.Streams[i] = streamView{Description: d, Problem: "unavailable: the stream has no leader in JetStream"}
			continue
		}
		g.Go(func() error {
			stored, err := s.node.Stored(ctx, d.Addr)
			v.Streams[i] = streamView{d, stored, problemText(err)}
			return nil
		})
	}
	_ = g.Wait() // each row has its own error
}

func (s *Server) viewSessions(ctx context.Context, v *view) {
	for key := range s.open.Range {
		if o := key.(*openSession); s.authorize(ctx, VerbRead, o.Addr.Namespace) == nil {
			v.Sessions = append(v.Sessions, sessionView{o, s.authorize(ctx, VerbAdmin, o.Addr.Namespace) == nil})
		}
	}
	slices.SortFunc(v.Sessions, func(a, b sessionView) int { return b.Opened.Compare(a.Opened) })
	if n := len(v.Sessions); n > uiSessions {
		v.Sessions, v.MoreSessions = v.Sessions[:uiSessions], n-uiSessions
	}
}

// problemText returns what the API would report for err, or "".
func problemText(err error) string {
	if err == nil {
		return ""
	}
	return node.ErrorOf(ownDeadline(context.Background(), err)).Error()
}

func compareAddrs(a, b nova.Addr) int {
	return cmp.Or(strings.Compare(a.Namespace, b.Namespace), strings.Compare(a.Stream, b.Stream))
}
