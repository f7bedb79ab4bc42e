package container

import (
	"fmt"
	"math"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/typedfold/fold/internal/sys/budget"
)

const (
	v2      = "30 20 0:26 / /cg rw shared:4 - cgroup2 cgroup2 rw\n"
	v1      = "31 20 0:27 / /cpu rw - cgroup cgroup rw,cpu\n32 20 0:28 / /mem rw - cgroup cgroup rw,memory\n"
	v1None  = "9223372036854771712"
	mib128  = "134217728"
	mib512  = "536870912"
	machine = 8 << 30
)

// tree imitates /proc and /sys. files has pairs of a name and a content.
func tree(cgroups, mounts string, files ...string) fstest.MapFS {
	root := fstest.MapFS{"proc/self/cgroup": {Data: []byte(cgroups)}, "proc/self/mountinfo": {Data: []byte(mounts)}}
	for i := 0; i < len(files); i += 2 {
		root[files[i]] = &fstest.MapFile{Data: []byte(files[i+1] + "\n")}
	}
	return root
}

func mountOf(cgroup, point string) string {
	return fmt.Sprintf("40 20 0:26 %s %s ro - cgroup2 cgroup2 rw\n", cgroup, point)
}

func TestALimitOf128MiBIsFound(t *testing.T) {
	for name, root := range map[string]fstest.MapFS{
		"in a namespace": tree("0::/\n", v2, "cg/memory.max", mib128, "cg/memory.high", "max"),
		"with colons":    tree("0::/a.slice:cri:c1\n", v2, "cg/a.slice:cri:c1/memory.max", mib128),
		"on a parent":    tree("0::/a/b/c\n", v2, "cg/a/memory.max", mib128, "cg/a/b/c/memory.max", mib512),
		"MemoryHigh":     tree("0::/a\n", v2, "cg/a/memory.max", "max", "cg/a/memory.high", mib128),
		"MemoryMax":      tree("0::/a\n", v2, "cg/a/memory.max", mib128, "cg/a/memory.high", mib512),
		"in the second mount": tree("0::/ab\n", mountOf("/a", "/other")+v2,
			"other/b/memory.max", "1", "cg/ab/memory.max", mib128),
		"over a hidden mount": tree("0::/a\n", v2+mountOf("/a", "/cg"), "cg/memory.max", mib128),
		"in the mount with more parents": tree("0::/a/b\n", mountOf("/a/b", "/own")+v2,
			"own/memory.max", "max", "cg/a/b/memory.max", "max", "cg/a/memory.max", mib128),
		"with escapes": tree(`0::/a\x2db`+"\n", mountOf(`/a\134x2db`, `/c\040g`), "c g/memory.max", mib128),
		"beside odd mounts": tree("0::/\n", "odd\n1 2 0:3 / /tmp rw - tmpfs  rw\n"+v2,
			"cg/memory.max", mib128, "memory.max", "1"),
		"version 1": tree("2:cpu:/\n1:memory:/a:b\n", v1, "mem/a:b/memory.limit_in_bytes", mib128),
		"hybrid": tree("0::/\n1:memory:/a\n", v2+v1,
			"cg/cgroup.procs", "1", "mem/a/memory.limit_in_bytes", mib128),
		"on a hidden parent in version 1": tree("1:memory:/a/b\n", "3 2 0:8 /a/b /mem ro - cgroup cgroup rw,memory\n",
			"mem/memory.limit_in_bytes", v1None, "mem/memory.stat", "cache 0\nhierarchical_memory_limit "+mib128),
	} {
		if got, err := BudgetIn(root, 0); got != 32<<20 || err != nil {
			t.Errorf("%s: the budget is %d, %v", name, got, err)
		}
		if got := memoryIn(root, machine); got != 128<<20 {
			t.Errorf("%s: the memory is %d", name, got)
		}
	}
}

func TestNoLimitIsNoError(t *testing.T) {
	for name, root := range map[string]fstest.MapFS{
		"no /proc":                 {},
		"no cgroup":                tree("", ""),
		"max":                      tree("0::/a\n", v2, "cg/a/memory.max", "max", "cg/a/memory.high", "max"),
		"no controller":            tree("0::/a\n", v2, "cg/a/cgroup.procs", "1"),
		"version 1":                tree("1:memory:/\n", v1, "mem/memory.limit_in_bytes", v1None),
		"version 1, with CPU only": tree("1:cpu:/a\n", v1),
	} {
		if got, err := BudgetIn(root, 0); got != budget.Unlimited || err != nil {
			t.Errorf("%s: the budget is %d, %v", name, got, err)
		}
		if got := memoryIn(root, machine); got != machine {
			t.Errorf("%s: the memory is %d", name, got)
		}
	}
}

func TestALimitThatMayBeMissedIsAnError(t *testing.T) {
	// A folder in the place of a file can't be read, even by root.
	for words, root := range map[string]fstest.MapFS{
		"proc/self/cgroup":       {"proc/self/cgroup/x": {}},
		"proc/self/mountinfo":    {"proc/self/cgroup": {Data: []byte("0::/\n")}},
		`unknown line "odd\n"`:   tree("odd\n", v2),
		"shows the cgroup /a":    tree("0::/a\n", v1),
		"shows the cgroup /../a": tree("0::/../a\n", v2, "a/memory.max", "max"),
		"shows the cgroup /b":    tree("0::/b\n", mountOf("/..", "/cg"), "cg/b/memory.max", "max"),
		"cg/gone":                tree("0::/gone\n", v2, "cg/memory.max", "max"),
		"cg/memory.max":          tree("0::/\n", v2, "cg/memory.max/x", ""),
		`memory.high has "1G"`:   tree("0::/\n", v2, "cg/memory.high", "1G"),
		`limit_in_bytes has ""`:  tree("1:memory:/\n", v1, "mem/memory.limit_in_bytes", ""),
	} {
		if got, err := BudgetIn(root, 0); got != budget.Unlimited || !strings.Contains(fmt.Sprint(err), words) {
			t.Errorf("%s: the budget is %d, %v", words, got, err)
		}
		if got := memoryIn(root, machine); got != 0 {
			t.Errorf("%s: the memory is %d", words, got)
		}
		if got, err := BudgetIn(root, 5<<20); got != 5<<20 || err != nil {
			t.Errorf("%s: a given budget became %d, %v", words, got, err)
		}
	}
}

func TestAnUnreadableParentLosesNoOtherLimit(t *testing.T) {
	root := tree("0::/a\n", v2, "cg/a/memory.max", mib128, "cg/memory.max/x", "")
	if got, err := BudgetIn(root, 0); got != 32<<20 || err == nil {
		t.Errorf("the budget is %d, %v", got, err)
	}
}

func TestUlimitsLeaveWhatIsNotMappedYet(t *testing.T) {
	const limits = "Max data size   %s   unlimited   bytes\nMax address space   %s   unlimited   bytes\n"
	for _, c := range []struct {
		data, addresses string
		want            uint64
	}{
		{"unlimited", "unlimited", math.MaxUint64},
		{"unlimited", mib512, 256 << 20},
		{mib128, mib512, 96 << 20},
		{"unlimited", mib128, 0},
	} {
		root := fstest.MapFS{
			"proc/self/limits": {Data: fmt.Appendf(nil, limits, c.data, c.addresses)},
			"proc/self/status": {Data: []byte("VmSize:\t  262144 kB\nVmData:\t   32768 kB\n")},
		}
		if got := mappableIn(root); got != c.want {
			t.Errorf("with the limits %s and %s: got %d, want %d", c.data, c.addresses, got, c.want)
		}
	}
	if got := mappableIn(fstest.MapFS{}); got != math.MaxUint64 {
		t.Errorf("without /proc: got %d, want no limit", got)
	}
}
