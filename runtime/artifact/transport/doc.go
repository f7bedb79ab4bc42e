// Package transport publishes artifacts to an object store and downloads them. Publishing writes
// three objects in order: the payload, the generation's manifest, and the pointer, a copy of the
// newest manifest. A manifest therefore always refers to a complete payload. The pointer is updated
// by conditional write and never moves back, and only artifacts that can no longer be published are
// deleted.
//
// The layout under a key is
//
//	<key>.manifest.json                        the pointer
//	<key>.manifests/<cursor>-<hash>.json       the manifest of each generation
//	<key>.payloads/<cursor>-<hash>.tar         its packed files
//
// where cursor is the revision in 16 hexadecimal digits and hash is the first 16 digits of the
// manifest's hash. The revision lets Prune handle a payload whose manifest was never stored, and
// slipstream uses the same names. A payload named <hash>.tar is also read, but never written or
// pruned.
package transport
