//go:build !s3only

package main

import (
	"github.com/typedfold/fold/runtime/artifact/objects/azure"
	"github.com/typedfold/fold/runtime/artifact/objects/gcs"
)

var openGCS, openAzure = gcs.OpenURL, azure.OpenURL
