package nova

import "errors"

// ErrProxyLimit is the cause of a client's error when a proxy has answered that the request's body is too large.
var ErrProxyLimit = errors.New("a proxy refused the request as too large (HTTP 413), so nothing of it was written; " +
	"send less at once, or raise the proxy's limit (in nginx, client_max_body_size)")
