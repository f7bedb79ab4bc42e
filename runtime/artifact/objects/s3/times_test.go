package s3_test

import (
	"fmt"
	"io"
	"net/http"
	"slices"
	"testing"
	"time"
)

func TestCleanUploadsSparesThoseOfUnknownAge(t *testing.T) {
	initiated := map[string]string{
		"old":     "<Initiated>2020-01-01T00:00:00Z</Initiated>",
		"fresh":   "<Initiated>" + time.Now().UTC().Format(time.RFC3339) + "</Initiated>",
		"missing": "",
		"zero":    "<Initiated>0001-01-01T00:00:00Z</Initiated>",
		"epoch":   "<Initiated>1970-01-01T00:00:00Z</Initiated>",
	}

	var aborted []string
	m := &mock{intercept: func(w http.ResponseWriter, r *http.Request) bool {
		switch query := r.URL.Query(); {
		case query.Has("uploads"):
			_, _ = io.WriteString(w, "<ListMultipartUploadsResult>")
			for id, element := range initiated {
				_, _ = fmt.Fprintf(w, "<Upload><Key>k</Key><UploadId>%s</UploadId>%s</Upload>", id, element)
			}
			_, _ = io.WriteString(w, "</ListMultipartUploadsResult>")
		case query.Has("uploadId"):
			aborted = append(aborted, query.Get("uploadId"))
			w.WriteHeader(http.StatusNoContent)
		default:
			return false
		}
		return true
	}}
	must(t, m.open(t).CleanUploads(t.Context(), "", time.Hour))

	m.mu.Lock()
	defer m.mu.Unlock()
	if want := []string{"old"}; !slices.Equal(aborted, want) {
		t.Errorf("aborted %q, want %q", aborted, want)
	}
}

func TestListTakesAnUnknownTimeForNow(t *testing.T) {
	m := &mock{intercept: func(w http.ResponseWriter, r *http.Request) bool {
		_, _ = io.WriteString(w, "<ListBucketResult><Contents><Key>k</Key><Size>1</Size>"+
			"<LastModified>0001-01-01T00:00:00Z</LastModified></Contents></ListBucketResult>")
		return true
	}}

	began := time.Now()
	var times []time.Time
	for o, err := range m.open(t).List(t.Context(), "") {
		must(t, err)
		times = append(times, o.ModTime)
	}
	if len(times) != 1 || times[0].Before(began) {
		t.Errorf("listed the times %v, want one from %v on", times, began)
	}
}
