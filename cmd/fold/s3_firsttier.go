//go:build firsttier

package main

import (
	"context"
	"errors"
	"net/url"

	"github.com/typedfold/fold/runtime/artifact/objects"
)

// openS3 keeps the SDK of AWS out of make test, since only the second tier runs it.
func openS3(context.Context, *url.URL, objects.Options) (objects.Store, error) {
	return nil, errors.New("this program was built with the tag firsttier; build it without that for s3://")
}
