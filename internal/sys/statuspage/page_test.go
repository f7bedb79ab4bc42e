package statuspage

import (
	"net/http/httptest"
	"strings"
	"testing"

	g "maragu.dev/gomponents"
)

func TestTextStaysText(t *testing.T) {
	const text, escaped = "\"><img src=x>&\r\n\nevent: x", "&#34;&gt;&lt;img src=x&gt;&amp;"
	content := g.Group{Th(text), Td(text), Fact(text, text), Badge(text, text), Code(text), Link("./"+text, text)}
	page, event := httptest.NewRecorder(), httptest.NewRecorder()
	Serve(page, text, content)
	ServeEvent(event, content)
	for body, want := range map[string]int{page.Body.String(): 10, event.Body.String(): 9} {
		if got := strings.Count(body, escaped); got != want {
			t.Errorf("the text is escaped %d times, want %d:\n%s", got, want, body)
		}
	}
	if body := event.Body.String(); strings.Count(body, "\n\n") != 1 || strings.Contains(body, "\r") {
		t.Errorf("got %q, want one event without a carriage return", body)
	}
}
