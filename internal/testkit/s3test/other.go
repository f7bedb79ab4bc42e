//go:build !unix

package s3test

import "context"

// lock can't exclude another build on this platform; the last one to finish wins.
func lock(context.Context, string) (unlock func(), err error) { return func() {}, nil }
