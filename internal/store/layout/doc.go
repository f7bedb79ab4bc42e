// Package layout says what a store records.
package layout
