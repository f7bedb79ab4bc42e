// Package repairs tests a fold that can't resume its watch: after eviction, lost markers, a purge, or a bucket that was replaced.
package repairs
