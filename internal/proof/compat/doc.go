// Package compat tests that data and programs of the first release, commit 7a67847, still work.
//
// That commit wrote testdata/data.zip by running testdata/write, and generated testdata/old from testdata/old.proto.
// The tests use only the API of that commit, and pass there too. If a change breaks one, fix the change: don't edit
// the generated code, and don't replace deprecated names here.
//
// To extend the fixtures, edit the schema or the writer and run this in a clone that has the commit:
//
//	sh internal/proof/compat/testdata/regenerate.sh
package compat
