//go:build s3only

package main

import (
	"context"
	"fmt"
	"net/url"

	"github.com/typedfold/fold/runtime/artifact/objects"
)

// The SDKs of Google and Azure take minutes to compile, and no test of this command runs them. So make test sets the
// tag s3only.
var openGCS, openAzure = leftOut, leftOut

func leftOut(_ context.Context, u *url.URL, _ objects.Options) (objects.Store, error) {
	return nil, fmt.Errorf("this program was built with the tag s3only; build it without that for %s://", u.Scheme)
}
