// Package schemas tests a fold whose table changes between releases: what is checked again, refused, restored and rolled back.
package schemas
