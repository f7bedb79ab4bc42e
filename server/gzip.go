package server

import (
	"compress/gzip"
	"io"

	"connectrpc.com/connect"
	fastgzip "github.com/klauspost/compress/gzip"
)

// withFastGzip replaces Connect's compressor, which takes about ten times as long as the rest of a read. Some clients,
// such as Python's grpcio, accept gzip by default.
func withFastGzip() connect.HandlerOption {
	newReader := func() connect.Decompressor { return new(gzip.Reader) }
	newWriter := func() connect.Compressor {
		w, _ := fastgzip.NewWriterLevel(io.Discard, fastgzip.BestSpeed) // fails only for an invalid level
		return w
	}
	return connect.WithCompression("gzip", newReader, newWriter)
}
