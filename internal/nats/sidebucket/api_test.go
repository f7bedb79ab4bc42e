package sidebucket

import (
	"context"
	"encoding/json"
	"testing"
	"testing/synctest"

	"github.com/nats-io/nats.go/jetstream"
)

func TestAnUpdateWaitsForAnEarlierMoveAndForItsOwn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		refusals, moving, sent := []jetstream.ErrorCode{codeMoving, codeReconfiguring}, 0, ""
		request := func(_ context.Context, _ string, body, out any) error {
			switch {
			case body == nil && moving > 0:
				moving--
				return json.Unmarshal([]byte(`{"cluster": {"desired": {}}}`), out)
			case body == nil:
				return json.Unmarshal([]byte(`{"config": {"max_bytes": 9007199254740993}}`), out)
			case len(refusals) > 0:
				err := &jetstream.APIError{ErrorCode: refusals[0]}
				refusals = refusals[1:]
				return err
			}
			text, err := json.Marshal(body)
			moving, sent = 3, string(text)
			return err
		}
		err := API{request, hasCode}.UpdateStream(t.Context(), "S", map[string]any{"placement": "new"})
		if want := `{"max_bytes":9007199254740993,"placement":"new"}`; err != nil || sent != want || moving > 0 {
			t.Errorf("sent %s, and returned %v with %d reads of the move left; want %s", sent, err, moving, want)
		}
	})
}
