// Package batches measures what atomic batches cost the other writers of a bucket, with one replica and with three.
package batches
