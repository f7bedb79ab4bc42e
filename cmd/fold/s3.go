//go:build !firsttier

package main

import "github.com/typedfold/fold/runtime/artifact/objects/s3"

var openS3 = s3.OpenURL
