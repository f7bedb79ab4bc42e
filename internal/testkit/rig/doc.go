// Package rig starts folds of the test tables, for the tests of package runtime and of its features in internal/proof.
//
// Start runs a fold over any bucket, such as the simulated one of NewLog. NewLive adds a real server. StartCodec and
// MustStartIndexed start other tables. BeginRun starts one version of a table whose schema changes between runs.
package rig
