package journal

import (
	"slices"

	"github.com/typedfold/fold/runtime/protocol"
)

// LastPosition returns the position of the newest record that can be read, or the zero value. It needs no store.
func LastPosition(files Files) protocol.JournalPosition {
	numbers, _ := files.list()
	for _, n := range slices.Backward(numbers) {
		data, _ := files.read(n)
		if all := records(data); len(all) > 0 {
			return all[len(all)-1].JournalPosition
		}
	}
	return protocol.JournalPosition{}
}
