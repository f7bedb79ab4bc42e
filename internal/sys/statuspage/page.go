// Package statuspage renders a status page as one HTML file. The page works without JavaScript, and with it refreshes
// itself from the relative URL "events".
package statuspage

import (
	"crypto/sha256"
	_ "embed"
	"encoding/base64"
	"fmt"
	"html/template"
	"io"
	"net/http"
	"strconv"
	"strings"
	"sync"
)

// CSS is the style sheet.
//
//go:embed page.css
var CSS string

//go:embed page.js
var script string

const frame = `<!doctype html>
<html lang="en">
<head>
<meta charset="utf-8">
<meta name="viewport" content="width=device-width, initial-scale=1">
<title>%s</title>
<link rel="icon" href="data:,">
<style>%s</style>
</head>
<body>
<p id="stale" role="alert" hidden>The process does not answer. This page is out of date.</p>
<main>%s</main>
<script>%s</script>
</body>
</html>
`

// Page is safe for concurrent use.
type Page struct {
	title string
	body  func() (*template.Template, error)
}

// New returns a page whose content is the html/template body. Besides funcs, that can call bytes and count.
func New(title, body string, funcs template.FuncMap) *Page {
	return &Page{title: title, body: sync.OnceValues(func() (*template.Template, error) {
		return template.New(title).Funcs(template.FuncMap{"bytes": Bytes, "count": Count}).Funcs(funcs).Parse(body)
	})}
}

// Serve writes the whole page.
func (p *Page) Serve(w http.ResponseWriter, data any) {
	if body, ok := p.render(w, data, "text/html; charset=utf-8"); ok {
		w.Header().Set("Content-Security-Policy", "default-src 'none'; base-uri 'none'; connect-src 'self'; img-src data:; style-src "+hash(CSS)+"; script-src "+hash(script))
		_, _ = fmt.Fprintf(w, frame, template.HTMLEscapeString(p.title), CSS, body, script)
	}
}

// ServeEvent writes the content as one server-sent event, after which the browser reconnects. A stream that stayed open
// would hold up http.Server.Shutdown.
func (p *Page) ServeEvent(w http.ResponseWriter, data any) {
	if body, ok := p.render(w, data, "text/event-stream"); ok {
		_, _ = io.WriteString(w, "retry: 2000\ndata: "+strings.NewReplacer("\n", "\ndata: ", "\r", "&#13;").Replace(body)+"\n\n")
	}
}

func (p *Page) render(w http.ResponseWriter, data any, contentType string) (string, bool) {
	var b strings.Builder
	t, err := p.body()
	if err == nil {
		err = t.Execute(&b, data)
	}
	if err != nil {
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

// Bytes formats a size, as in "1.5 GiB".
func Bytes(n uint64) string {
	if n < 1024 {
		return fmt.Sprintf("%d B", n)
	}
	v, unit := float64(n)/1024, 0
	for ; v >= 1024; v /= 1024 {
		unit++
	}
	return fmt.Sprintf("%.1f %ciB", v, "KMGTPE"[unit])
}

// Count formats a number, as in "12,345".
func Count(n uint64) string {
	s := strconv.FormatUint(n, 10)
	for i := len(s) - 3; i > 0; i -= 3 {
		s = s[:i] + "," + s[i:]
	}
	return s
}
