package jsapi_test

import (
	"testing"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/nats/jsapi"
)

func TestEditChangesCreated(t *testing.T) {
	leaf := &jetstream.ClusterInfo{Name: "eu", Leader: "eu"}
	cluster := &jetstream.ClusterInfo{Name: "hub", Leader: "a"}
	for _, c := range []struct {
		version string
		storage jetstream.StorageType
		cluster *jetstream.ClusterInfo
		want    bool
	}{
		{version: "", want: true},
		{version: "2.12.15", want: true},
		{version: "2.14.5", want: true},
		{version: "2.14.5", cluster: leaf, want: true},
		{version: "2.14.5", cluster: cluster},
		{version: "2.14.5", storage: jetstream.MemoryStorage},
		{version: "2.14.6"},
		{version: "2.15.0"},
	} {
		config := jetstream.StreamConfig{Storage: c.storage, Metadata: map[string]string{"_nats.ver": c.version}}
		if got := jsapi.EditChangesCreated(&jetstream.StreamInfo{Config: config, Cluster: c.cluster}); got != c.want {
			t.Errorf("%+v: got %v", c, got)
		}
	}
}
