package natskv

import (
	"strings"

	"github.com/typedfold/fold/internal/nats/jsapi"
)

// checkCommand returns a call of fold bucket check for a stream's bucket, in backquotes.
func (a api) checkCommand(stream string, flags ...string) string {
	words := append([]string{"fold bucket check", strings.TrimPrefix(stream, streamPrefix)}, flags...)
	if domain := jsapi.Domain(a.prefix); domain != "" {
		words = append(words, "--domain", domain)
	}
	return "`" + strings.Join(words, " ") + "`"
}

// fixCommand returns the command that gives the bucket a setting, in backquotes.
func (b *Bucket) fixCommand(flag string) string {
	return b.api.checkCommand(b.stream, "--fix", flag) + b.createKeyValueWarning()
}

// createKeyValueWarning returns a clause for a hint that changes the bucket's settings. It is empty for a bucket with batches,
// for which CreateKeyValue of nats.go fails already.
func (b *Bucket) createKeyValueWarning() string {
	if s := b.settings.Load(); s != nil && s.Config.AllowAtomicPublish {
		return ""
	}
	return " (a service that calls CreateKeyValue with the old settings will then not start, so have it call KeyValue)"
}
