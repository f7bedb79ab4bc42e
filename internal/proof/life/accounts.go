package life

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"github.com/typedfold/fold/internal/proof/life/record"
)

// The users that are no nodes. Only admin has no permissions of fold: it is the plain client, and the judge.
const (
	admin    = "admin"
	owner    = "owner"
	operator = "operator"
)

// grant is the flags of one call of fold permissions.
type grant struct{ buckets, roles string }

const allBuckets = record.Edge + "," + record.Tunnels + "," + record.Control

var grants = map[string][]grant{
	owner:    {{allBuckets, "owner"}},
	operator: {{allBuckets, "operator"}},
	string(record.Reader): {
		{allBuckets, "reader,node,restorer"},
		{record.Edge + "," + record.Tunnels, "syncer"},
	},
	string(record.Writer): {
		{allBuckets, "writer,node,exporter"},
		{record.Tunnels, "session"},
	},
	string(record.Candidate): {
		{allBuckets, "writer,node,exporter"},
		{record.Tunnels, "session"},
		{record.Control, "leader"},
	},
}

// accountsTemplate has the limits of a small hosted account. Each replica counts against max_file.
const accountsTemplate = `accounts { LIFE {
  jetstream { max_file: 50MB, max_memory: 0, max_streams: 10, max_bytes_required: true, max_consumers: 1000 }
  limits { max_connections: 100, max_payload: 1MB }
  users: %s
} }`

// accountsConfig returns the servers' account, whose users have exactly what fold permissions prints for their roles.
func (w *world) accountsConfig(ctx context.Context) (string, error) {
	users := []map[string]any{{"user": admin, "password": w.password}}
	for user, list := range grants {
		var publish, subscribe []string
		for _, g := range list {
			out, err := w.fold(ctx, "", "permissions", "--json", "--bucket", g.buckets, "--role", g.roles)
			if err != nil {
				return "", err
			}
			var allowed struct{ Publish, Subscribe []string }
			if err := json.Unmarshal(out, &allowed); err != nil {
				return "", fmt.Errorf("read the permissions of %s: %w", user, err)
			}
			publish, subscribe = append(publish, allowed.Publish...), append(subscribe, allowed.Subscribe...)
		}
		users = append(users, map[string]any{
			"user": user, "password": w.password,
			"permissions": map[string]any{"publish": allow(publish), "subscribe": allow(subscribe)},
		})
	}
	text, err := configJSON(users)
	return fmt.Sprintf(accountsTemplate, text), err
}

func allow(subjects []string) map[string]any {
	return map[string]any{"allow": slices.Compact(slices.Sorted(slices.Values(subjects)))}
}

// configJSON is JSON that leaves the wildcard > as it is, since the server does not read its escape.
func configJSON(v any) (string, error) {
	var text strings.Builder
	encoder := json.NewEncoder(&text)
	encoder.SetEscapeHTML(false)
	err := encoder.Encode(v)
	return text.String(), err
}
