// Package shop confirms each order by email, as docs/guides/projections.md shows.
package shop
