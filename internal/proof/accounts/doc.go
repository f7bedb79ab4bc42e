// Package accounts tests a bucket that another NATS account exports, with the configuration in the manual.
package accounts
