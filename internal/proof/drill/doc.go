// Package drill tests the runbook in docs/guides/operating.md, and the procedures that it links to. Each test causes
// an incident for a router process, waits for the metric and the log line, and runs the guide's shell blocks unchanged.
//
// The fold and nats commands are the real ones. systemctl is a stand-in that controls the test's own processes, and the
// router's disk is a directory with a quota. The steps of docs/guides/kubernetes.md run too, with a stand-in for
// kubectl that plays a pod on folders.
//
// TestRecipes runs the procedures that rewrite a bucket while a writer works, and compares the rows of each node with
// the writer's own record. TestIncidents runs the recovery commands on the right nodes and on random ones.
package drill
