// Package statuspage renders a status page as one HTML file. The page works without JavaScript, and with it refreshes
// itself from the relative URL "events".
//
// Pages are written with gomponents, not html/template. A template can call any method by name, so the linker would
// keep every exported method of the user's program. gomponents escapes text and attributes, but does not check a URL's
// scheme, so no link may begin with a user's text.
package statuspage

import (
	"crypto/sha256"
	_ "embed"
	"encoding/base64"
	"io"
	"net/http"
	"strings"

	g "maragu.dev/gomponents"
	h "maragu.dev/gomponents/html"
)

// css is the style sheet.
//
//go:embed page.css
var css string

//go:embed page.js
var script string

// Serve writes the whole page.
func Serve(w http.ResponseWriter, title string, content g.Node) {
	page := h.Doctype(h.HTML(h.Lang("en"),
		h.Head(
			h.Meta(h.Charset("utf-8")),
			h.Meta(h.Name("viewport"), h.Content("width=device-width, initial-scale=1")),
			h.TitleEl(g.Text(title)),
			h.Link(h.Rel("icon"), h.Href("data:,")),
			h.StyleEl(g.Raw(css))),
		h.Body(
			h.P(h.ID("stale"), h.Role("alert"), g.Attr("hidden"),
				g.Text("The process does not answer. This page is out of date.")),
			h.Main(content),
			h.Script(g.Raw(script)))))
	if body, ok := render(w, page, "text/html; charset=utf-8"); ok {
		w.Header().Set("Content-Security-Policy",
			"default-src 'none'; base-uri 'none'; connect-src 'self'; img-src data:; "+
				"style-src "+hash(css)+"; script-src "+hash(script))
		_, _ = io.WriteString(w, body+"\n")
	}
}

// ServeEvent writes the content as one server-sent event, after which the browser reconnects. A stream that stayed open
// would hold up http.Server.Shutdown.
func ServeEvent(w http.ResponseWriter, content g.Node) {
	if body, ok := render(w, content, "text/event-stream"); ok {
		_, _ = io.WriteString(w, "retry: 2000\ndata: "+strings.NewReplacer("\n", "\ndata: ", "\r", "&#13;").Replace(body)+"\n\n")
	}
}

func render(w http.ResponseWriter, content g.Node, contentType string) (string, bool) {
	var b strings.Builder
	if err := content.Render(&b); err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
		return "", false
	}
	w.Header().Set("Content-Type", contentType)
	w.Header().Set("Cache-Control", "no-store")
	w.Header().Set("Referrer-Policy", "no-referrer")
	return b.String(), true
}

func hash(source string) string {
	sum := sha256.Sum256([]byte(source))
	return "'sha256-" + base64.StdEncoding.EncodeToString(sum[:]) + "'"
}
