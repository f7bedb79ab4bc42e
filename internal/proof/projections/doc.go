// Package projections tests projections against a simulated stream in virtual time, with a fault at each commit and each
// call of the stream in turn. It has only tests.
package projections
