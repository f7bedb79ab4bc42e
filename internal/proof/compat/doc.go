// Package compat tests that the data of every release still opens whole, with code that is generated now. If a change
// breaks a test, fix the change, and don't edit a fixture.
//
// Each folder testdata/releaseCOMMIT has the data that testdata/program wrote with that release, and the program's
// report of what it read back. This makes one, in a clone that has the commit:
//
//	make fixture RELEASED=COMMIT
//
// The fixture of the first release, 7a67847, has another form. It is testdata/data.zip, with the tables of
// testdata/proto/old:
//
//	nats/               a server's files: the fenced bucket "edge" and three streams
//	BACKEND/store       a fold of the bucket, which has missed a delete and so has a pending audit
//	BACKEND/artifact/   its export
//	published/          both exports in an object store, each under the key BACKEND
package compat
