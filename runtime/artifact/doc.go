// Package artifact exports and imports exact copies of a fold. An artifact is a directory with the
// store's files under data/, and MANIFEST.json, which lists their sizes and hashes and records the
// cursor, bucket, scope and log.
//
// Exports and imports are atomic: files are written to a hidden staging directory next to the
// destination, synced, and renamed. Only files in the manifest are copied. Each is read once and
// hashed as it is copied, and the result must open as a store before the rename. A staging
// directory left by a crash is removed by the next export or import in the same parent.
package artifact
