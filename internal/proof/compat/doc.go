// Package compat tests that the data and programs of releases still work. If a change breaks a test, fix the change:
// don't edit a fixture, and don't replace deprecated names here.
//
// Each folder testdata/releaseCOMMIT has a program, the code that the release's plugin generated for it, the data that
// it wrote with that release, and its report of what it read back. This makes one, in a clone that has the commit:
//
//	make fixture RELEASED=COMMIT
//
// The first release, commit 7a67847, had no root package, so its fixture has another form. That commit wrote
// testdata/data.zip by running testdata/write, and generated testdata/old from testdata/old.proto.
// testdata/regenerate.sh repeats that.
package compat
