// Package samples has the Examples that the guides quote, other than the everyday ones of the root package.
package samples
