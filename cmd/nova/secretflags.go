package main

import (
	"strings"

	"github.com/spf13/cobra"

	"github.com/typedfold/fold/internal/cli"
	"github.com/typedfold/fold/internal/nats/natsdial"
)

// refuseContentAsPath returns an error if a flag holds the content of a secret file. The error of opening it would print the secret.
func refuseContentAsPath(verb *cobra.Command, _ []string) error {
	for _, name := range []string{"auth", "cert", "key", "tls-cert", "tls-key", "creds", "nats-cert", "nats-key", "nats-nkey"} {
		if err := checkIsPath("--"+name, flagOf(verb, name)); err != nil {
			return err
		}
	}
	return nil
}

// checkIsPath returns an error if the value of a flag or a variable is the content of a secret file.
func checkIsPath(name, value string) error {
	if natsdial.IsContent(value) || strings.Contains(value, `"token"`) {
		return cli.Usage("save it in a file, and give the file's path", "%s holds the content of a file", name)
	}
	return nil
}
