package badrow

import (
	"fmt"
	"os"

	"github.com/typedfold/fold/internal/store/layout"
	"github.com/typedfold/fold/runtime/store"
)

// hideEvery is how often a start hides even a last good row, counted in deaths during a start.
const hideEvery = 4

// SparesLastGood reports whether a guarded start gives a hook a stored row whose newer value that hook rejects.
// Most deaths have nothing to do with such a row, and the table should go on serving it. But it may be the one that
// ends the process, so some starts go without it.
func SparesLastGood(deathsInStart int) bool { return deathsInStart%hideEvery != 0 }

// DeathsInStart returns StartHistory.InStart of the runs before this one, while the store at path is starting.
func DeathsInStart(path string) int {
	text, _ := os.ReadFile(store.SidePath(path, layout.StartingFile))
	var died, inStart int
	_, _ = fmt.Sscanf(string(text), "died %d, in start %d", &died, &inStart)
	return max(inStart-1, 0) // BeginStart has counted this run
}
