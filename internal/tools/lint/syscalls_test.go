package lint

import (
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// filterEntries has what a SystemCallFilter needs for each direct system call of the product.
// `systemd-analyze syscall-filter` lists the groups.
var filterEntries = map[string]string{
	"Access":      "@system-service",
	"FcntlFlock":  "@system-service",
	"Flock":       "@system-service",
	"Madvise":     "@system-service",
	"Mmap":        "@system-service",
	"Munmap":      "@system-service",
	"Rename":      "@system-service",
	"Statfs":      "@system-service",
	"SYS_MINCORE": "mincore",
}

func TestUnitsAllowTheSystemCalls(t *testing.T) {
	call := regexp.MustCompile(`\b(?:syscall|unix)\.(?:(SYS_\w+)|([A-Z]\w+)\()`)
	for unit, program := range map[string]string{"router.service": "examples/routes", "nova.service": "cmd/nova"} {
		var allowed []string
		for line := range strings.Lines(read(t, "deploy/systemd/"+unit)) {
			if list, ok := strings.CutPrefix(line, "SystemCallFilter="); ok && !strings.HasPrefix(list, "~") {
				allowed = append(allowed, strings.Fields(list)...)
			}
		}
		for at, p := range packages(t) {
			if at != program && !slices.Contains(packages(t)[program].Deps, p.ImportPath) || under(at, testKits...) {
				continue
			}
			for _, file := range p.GoFiles {
				for _, found := range call.FindAllStringSubmatch(read(t, path.Join(at, file)), -1) {
					name := found[1] + found[2]
					if !strings.Contains(name, "Syscall") && !slices.Contains(allowed, filterEntries[name]) {
						t.Errorf("%s/%s calls %s, which filterEntries or %s lacks", at, file, name, unit)
					}
				}
			}
		}
	}
}
