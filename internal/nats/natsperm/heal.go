package natsperm

// The names of a bucket's artifacts and of its fleet's permit are the bucket's own with these suffixes.
const (
	ArtifactsSuffix = "-artifacts"
	PermitSuffix    = "-permit"
)

// ExportAsk and ExportReply return the prefixes of the subjects on which a bucket's nodes ask each other for an artifact,
// and reply. One token follows.
func ExportAsk(bucket string) string   { return "_FOLD." + bucket + ".export." }
func ExportReply(bucket string) string { return "_FOLD." + bucket + ".exporting." }
