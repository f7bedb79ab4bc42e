package main

import (
	"cmp"
	"os"
	"os/user"
	"strings"

	"github.com/spf13/cobra"

	"github.com/typedfold/fold/internal/cli"
	"github.com/typedfold/fold/internal/kv/bucket"
)

// addAuthor adds the flag of the commands that write rows.
func (f *serverFlags) addAuthor(c *cobra.Command) {
	f.labelsWrites = true
	c.Flags().StringVar(&f.author, "author", "",
		"`label` that fold log shows for this command's own writes (default $FOLD_AUTHOR, or user@host)")
}

// label returns the author of the command's writes.
func (f *serverFlags) label(env func(string) string) (string, error) {
	if !f.labelsWrites {
		return "", nil
	}
	if given := cmp.Or(strings.TrimSpace(f.author), strings.TrimSpace(env("FOLD_AUTHOR"))); given != "" {
		if err := bucket.CheckAuthor(given); err != nil {
			return "", cli.Usage("correct --author or FOLD_AUTHOR", "%w", err)
		}
		return given, nil
	}
	name := env("USER")
	if u, err := user.Current(); name == "" && err == nil {
		name = u.Username
	}
	host, _ := os.Hostname()
	return bucket.CleanAuthor(cmp.Or(name, "unknown") + "@" + cmp.Or(host, "unknown")), nil
}
