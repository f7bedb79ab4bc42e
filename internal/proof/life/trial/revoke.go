package trial

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"os/exec"
	"time"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/internal/proof/life/record"
	"github.com/typedfold/fold/internal/testkit/foldtest/gen/life/v1/lifev1fold"
)

// forgetStrictNode lets a wait pass without a node that has fallen silent. The node is forgotten before its watch reports that.
func forgetStrictNode(t *trial) {
	t.put("key", "valid")
	link, silence := silenceable()
	held, soon := newGate("revoked"), fold.ForgetAfter(time.Second)
	t.open("other", fold.Join("other", nil), soon)
	db := open(t, t.connect(link), "silent", lifev1fold.Edge,
		fold.Join("silent", nil), soon, fold.StrictReadiness(), stopAt(held))
	t.until("the node to be ready", func() bool { return isReady(db) })

	silence()
	t.put("key", "revoked")
	wait := exec.CommandContext(t.ctx, t.Fold, "wait", "--no-context", "--server", t.Server, "--bucket", record.Edge, "--timeout", "1m")
	wait.Env = []string{} // no NATS_ variables
	if out, err := wait.CombinedOutput(); err != nil {
		t.must(fmt.Errorf("fold wait: %w: %s", err, out))
	}
	t.saw(record.AfterForgetting, "ready: %t, row %s", isReady(db), t.read(db, "key"))
}

func isReady(db *edge) bool {
	answer := httptest.NewRecorder()
	db.Handler().ServeHTTP(answer, httptest.NewRequest(http.MethodGet, "/readyz", nil))
	return answer.Code == http.StatusOK
}
