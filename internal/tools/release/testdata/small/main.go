// Command small is a program with one dependency.
package main

import "github.com/cespare/xxhash/v2"

func main() { println(xxhash.Sum64(nil)) }
