package s3_test

import (
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"regexp"
	"strings"
	"testing"

	"github.com/typedfold/fold/runtime/artifact/objects"
	"github.com/typedfold/fold/runtime/artifact/objects/s3"
)

// TestServiceWithoutChecksums uses a service that also lacks conditional writes and listings. Each error names its own cause.
func TestServiceWithoutChecksums(t *testing.T) {
	t.Setenv("AWS_ACCESS_KEY_ID", "key")
	t.Setenv("AWS_SECRET_ACCESS_KEY", "secret")
	t.Setenv("AWS_EC2_METADATA_DISABLED", "true")
	for code, status := range map[string]int{"XAmzContentSHA256Mismatch": 400, "SignatureDoesNotMatch": 403, "MissingContentLength": 411, "NotImplemented": 501} {
		t.Run(code, func(t *testing.T) {
			service := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				_, _ = io.Copy(io.Discard, r.Body)
				switch {
				case r.Header.Get("X-Amz-Sdk-Checksum-Algorithm") != "":
					refuse(w, status, code)
				case r.Header.Get("If-None-Match") != "", r.Method == http.MethodGet:
					refuse(w, http.StatusNotImplemented, "NotImplemented")
				}
			}))
			defer service.Close()
			open := func(more string) objects.Store {
				s, err := objects.Openers{"s3": s3.OpenURL}.Open(t.Context(), "s3://b?region=r&use_path_style=true&endpoint="+service.URL+more, objects.Options{Attempts: 1})
				if err != nil {
					t.Fatal(err)
				}
				t.Cleanup(func() { _ = s.Close() })
				return s
			}
			_, err := objects.ForPublishing(t.Context(), open(""), "k", true)
			var refused *objects.Error
			if !errors.As(err, &refused) || errors.Is(err, objects.ErrUnsupported) {
				t.Fatalf("with checksums: %v", err)
			}
			s := open("&" + regexp.MustCompile(`\w+=\w+`).FindString(refused.Hint()))
			if err := s.Put(t.Context(), "k", strings.NewReader("v")); err != nil {
				t.Errorf("after the hint %q: %v", refused.Hint(), err)
			}
			if err := objects.SelfTest(t.Context(), s, "k"); !errors.Is(err, objects.ErrUnsupported) {
				t.Errorf("a conditional write: %v", err)
			}
			if err := s.CleanUploads(t.Context(), "k", 0); !errors.Is(err, objects.ErrNotImplemented) || errors.Is(err, objects.ErrUnsupported) {
				t.Errorf("a listing: %v", err)
			}
		})
	}
}
