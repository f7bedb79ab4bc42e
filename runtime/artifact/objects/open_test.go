package objects_test

import (
	"context"
	"errors"
	"net/url"
	"strings"
	"testing"

	"github.com/typedfold/fold/runtime/artifact/objects"
)

func TestNoPartOfAURLIsIgnored(t *testing.T) {
	open := func(_ context.Context, u *url.URL, _ objects.Options) (objects.Store, error) {
		return nil, errors.New("opened " + u.Path)
	}
	for raw, want := range map[string]string{
		"file:///backup#2":             "as %23",
		`C:\backup`:                    "open C:***: not a URL",
		"/backup":                      "not a URL",
		"user:hidden@host":             "open user:***: no store",
		"file:///backup#":              "as %23",
		"file:///backup%232":           "opened /backup#2",
		"file:///backup?":              "as %3F",
		"file:///backup%3F":            "opened /backup?",
		"s3://b/f#1?sig=hidden":        "as %23",
		"s3://b/f?region=r;sig=hidden": "as %3B",
		"s3://b/f?sig=hidden%":         "as %25",
		"s3://b/f?sig=hidden&sig=2":    "different values",
		"s3://b/f?region=r&region=r":   "opened /f",
	} {
		_, err := objects.Openers{"file": open, "s3": open}.Open(t.Context(), raw, objects.Options{})
		if err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "hidden") {
			t.Errorf("%s: %v, want %q", raw, err, want)
		}
	}
}
