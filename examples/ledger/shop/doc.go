// Package shop confirms each order by email, as docs/streams/projections.md describes.
package shop
