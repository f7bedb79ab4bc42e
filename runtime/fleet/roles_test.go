package fleet

import (
	"strconv"
	"strings"
	"testing"

	"github.com/typedfold/fold/runtime"
)

func TestRolesFitAnAnswer(t *testing.T) {
	s := runtime.Status{Sessions: runtime.SessionStatus{Held: 1, Failing: 1, Error: "secret"}}
	for i := range 500 {
		s.Elections = append(s.Elections, runtime.ElectionStatus{Name: strconv.Itoa(i), Role: "unfit", Reason: "secret", WorkError: "secret"})
	}
	s.Elections[499].Role = "leader"
	var a answer
	a.Node.addRoles(&s)
	for _, limit := range []int{1024, maxQuestion} {
		body, err := a.encode(limit)
		text := string(body)
		if err != nil || len(body) > min(limit, 16<<10) || strings.Contains(text, "secret") || !strings.Contains(text, `"499","role":"leader"`) {
			t.Errorf("limit %d: %s, %v", limit, text, err)
		}
	}
}
