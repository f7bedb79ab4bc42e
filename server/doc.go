// Package server serves streams over gRPC, Connect and HTTP with JSON. The nova serve command is built on it.
//
// A [Server] is one node. Several nodes may share a NATS cluster, and any of them accepts any request: each stream has one
// leader, to which the other nodes forward writes.
//
// # Running a server
//
// [Open] connects to NATS. Pass a listener to [Server.Serve], or mount [Server.Handler] on your own HTTP server.
//
//	s, err := server.Open(ctx, server.Config{URL: natsURL}, server.Options{})
//	if err != nil {
//		return err
//	}
//	defer s.Shutdown(ctx)
//	return s.Serve(listener)
//
// [Server.Shutdown] finishes pending writes and releases the node's streams to other nodes. GET /openapi.yaml describes the
// HTTP API.
//
// # Access control
//
// Without Options.Auth every request is allowed, and Serve refuses TCP addresses other than the loopback. [NewAuth] and
// [LoadAuth] give each bearer token its permissions by namespace. [Auth.Reload] applies a changed file.
//
// # Monitoring
//
// [Server.Ready], GET /readyz and the gRPC health service report whether the node can serve calls. [Events] and
// [Server.Stats] report its activity, from which `nova serve` makes its metrics. Each response has a
// [RequestIDHeader]. GET /ui/ is a status page with the streams and sessions that the caller may read.
package server
