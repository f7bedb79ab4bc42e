//go:build !unix

package rowcache

func allocate(n int) ([]byte, error) { return make([]byte, n), nil }

func free([]byte) error { return nil }
