// Package container finds the memory limit of the process's cgroup, and the budget that suits it.
package container

import (
	"io/fs"
	"math"
	"os"

	"github.com/pbnjay/memory"

	"github.com/typedfold/fold/internal/sys/budget"
)

// Budget returns the given budget, or the default of this process if that is 0.
// An error means that a limit may have been missed. The budget is usable then too, but may be too large.
func Budget(given int64) (budget.Bytes, error) { return BudgetIn(os.DirFS("/"), given) }

// BudgetIn is Budget with /proc and /sys in root.
func BudgetIn(root fs.FS, given int64) (budget.Bytes, error) {
	if given != 0 {
		return budget.Bytes(given), nil
	}
	limit, err := readLimit(root)
	if limit == noLimit {
		return budget.Unlimited, err
	}
	return budget.Bytes(min(max(limit/4, budget.Least), math.MaxInt)), err
}

// Memory returns how much memory the process may use, page cache included, or 0 if that is unknown.
func Memory() uint64 { return memoryIn(os.DirFS("/"), memory.TotalMemory()) }

func memoryIn(root fs.FS, machine uint64) uint64 {
	limit, err := readLimit(root)
	if err != nil {
		return 0
	}
	return min(limit, machine)
}
