// Package shop confirms each order by email, as docs/guides/projections.md describes.
package shop
