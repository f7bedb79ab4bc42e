package monitoring

import (
	"encoding/json"
	"testing"

	"github.com/typedfold/fold/internal/testkit"
)

type panel struct {
	Type, Title string
	Targets     []struct {
		Expr    string
		Instant bool
	}
	FieldConfig struct {
		Defaults struct {
			Thresholds struct{ Steps []struct{ Color string } }
		}
	}
}

func boardPanels(t *testing.T) []panel {
	var board struct{ Panels []panel }
	testkit.Must(t, json.Unmarshal([]byte(read(t, "deploy/grafana/fold.json")), &board))
	return board.Panels
}

// Grafana gives a tile without data the color of its first threshold. Over a range, a tile would show an old value.
func TestATileWithoutDataIsGray(t *testing.T) {
	for _, p := range boardPanels(t) {
		if p.Type != "stat" {
			continue
		}
		if steps := p.FieldConfig.Defaults.Thresholds.Steps; len(steps) == 0 || steps[0].Color != "gray" {
			t.Errorf("%s has the colors %v", p.Title, steps)
		}
		if !p.Targets[0].Instant {
			t.Errorf("%s queries a range", p.Title)
		}
	}
}
