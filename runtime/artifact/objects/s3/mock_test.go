package s3_test

import (
	"fmt"
	"hash/crc32"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/credentials"
	awss3 "github.com/aws/aws-sdk-go-v2/service/s3"

	"github.com/typedfold/fold/runtime/artifact/objects"
	"github.com/typedfold/fold/runtime/artifact/objects/s3"
)

// treatment is what a service does with one spelling of If-Match.
type treatment int

const (
	enforced treatment = iota
	neverMatched
	ignored
	rejected
)

// mock is an S3 service for small objects. Its zero value behaves as Amazon documents.
type mock struct {
	quoted, bare   treatment
	createsOnMatch bool // If-Match is ignored on a missing key
	hidesMissing   bool // a missing key gets 403
	// intercept reports whether it has answered a request.
	intercept func(w http.ResponseWriter, r *http.Request) bool

	mu       sync.Mutex
	values   map[string]string
	bareKeys []string // the key of each write with a bare ETag
}

func (m *mock) open(t *testing.T) objects.Store {
	t.Helper()
	m.values = map[string]string{}
	server := httptest.NewServer(m)
	t.Cleanup(server.Close)
	client := awss3.New(awss3.Options{
		BaseEndpoint: &server.URL, Region: "r", UsePathStyle: true, Retryer: aws.NopRetryer{},
		Credentials: credentials.NewStaticCredentialsProvider("key", "secret", ""),
	})
	o := s3.Options{Checksums: aws.RequestChecksumCalculationWhenRequired,
		Backoff: 1}
	o.PartSize, o.Parallel = 5<<20, 2 // as in a small container
	s, err := s3.Open(client, "backup", o)
	must(t, err)
	t.Cleanup(func() { _ = s.Close() })
	return s
}

func (m *mock) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.intercept == nil || !m.intercept(w, r) {
		m.serve(w, r)
	}
}

func (m *mock) serve(w http.ResponseWriter, r *http.Request) {
	value, exists := m.values[keyOf(r)]
	switch {
	case r.URL.Query().Has("list-type"):
		m.list(w, r.URL.Query().Get("prefix"))
	case r.Method == http.MethodPut:
		m.put(w, r)
	case r.Method == http.MethodDelete:
		delete(m.values, keyOf(r))
	case !exists:
		m.missing(w)
	default:
		w.Header().Set("ETag", `"`+etag(value)+`"`)
		_, _ = io.WriteString(w, value)
	}
}

func (m *mock) put(w http.ResponseWriter, r *http.Request) {
	body, _ := io.ReadAll(r.Body)
	old, exists := m.values[keyOf(r)]
	match, how := r.Header.Get("If-Match"), m.quoted
	if hasBareETag(r) {
		how, m.bareKeys = m.bare, append(m.bareKeys, keyOf(r))
	}
	switch {
	case exists && r.Header.Get("If-None-Match") == "*":
		refuse(w, http.StatusPreconditionFailed, "PreconditionFailed")
	case match == "", how == ignored, !exists && m.createsOnMatch:
		m.values[keyOf(r)] = string(body)
	case how == rejected:
		refuse(w, http.StatusBadRequest, "InvalidArgument")
	case !exists:
		m.missing(w)
	case how == neverMatched, strings.Trim(match, `"`) != etag(old):
		refuse(w, http.StatusPreconditionFailed, "PreconditionFailed")
	default:
		m.values[keyOf(r)] = string(body)
	}
}

func (m *mock) missing(w http.ResponseWriter) {
	if m.hidesMissing {
		refuse(w, http.StatusForbidden, "AccessDenied")
		return
	}
	refuse(w, http.StatusNotFound, "NoSuchKey")
}

func (m *mock) list(w io.Writer, prefix string) {
	const entry = "<Contents><Key>%s</Key><Size>1</Size><LastModified>2020-01-01T00:00:00Z</LastModified></Contents>"
	_, _ = io.WriteString(w, "<ListBucketResult>")
	for _, key := range slices.Sorted(maps.Keys(m.values)) {
		if strings.HasPrefix(key, prefix) {
			_, _ = fmt.Fprintf(w, entry, key)
		}
	}
	_, _ = io.WriteString(w, "</ListBucketResult>")
}

// wantOnly checks that the only object is k, with the given value.
func (m *mock) wantOnly(t *testing.T, value string) {
	t.Helper()
	m.mu.Lock()
	defer m.mu.Unlock()
	if len(m.values) != 1 || m.values["k"] != value {
		t.Errorf("the service has %q, want only %q at k", m.values, value)
	}
}

func (m *mock) bareWrites() []string {
	m.mu.Lock()
	defer m.mu.Unlock()
	return slices.Clone(m.bareKeys)
}

func keyOf(r *http.Request) string { return strings.TrimPrefix(r.URL.Path, "/backup/") }

func etag(value string) string { return fmt.Sprintf("%x", crc32.ChecksumIEEE([]byte(value))) }

func hasBareETag(r *http.Request) bool {
	match := r.Header.Get("If-Match")
	return match != "" && match[0] != '"'
}

// isolate hides the user's AWS settings, and keeps the SDK from asking a metadata service.
func isolate(t *testing.T) {
	for _, name := range []string{
		"ACCESS_KEY_ID", "ACCESS_KEY", "PROFILE", "DEFAULT_PROFILE", "WEB_IDENTITY_TOKEN_FILE",
		"CONTAINER_CREDENTIALS_RELATIVE_URI", "CONTAINER_AUTHORIZATION_TOKEN_FILE", "CA_BUNDLE",
	} {
		t.Setenv("AWS_"+name, "")
	}
	none := filepath.Join(t.TempDir(), "none")
	t.Setenv("AWS_CONFIG_FILE", none)
	t.Setenv("AWS_SHARED_CREDENTIALS_FILE", none)
	t.Setenv("AWS_EC2_METADATA_DISABLED", "true")
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
