package main

import (
	"strings"

	"github.com/spf13/cobra"

	"github.com/typedfold/fold/internal/cli"
)

// refuseContentAsPath returns an error if a flag holds the content of a secret file. The error of opening it would print the secret.
func refuseContentAsPath(verb *cobra.Command, _ []string) error {
	for _, name := range []string{"auth", "cert", "key", "tls-cert", "tls-key"} {
		if value := flagOf(verb, name); strings.Contains(value, "-----BEGIN") || strings.Contains(value, `"token"`) {
			return cli.Usage("save it in a file, and give the file's path", "--%s holds the content of a file", name)
		}
	}
	return nil
}
