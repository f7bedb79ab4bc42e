//go:build unix

package main

import (
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/typedfold/fold/internal/testkit"
)

// A Go program that crashes in the environment of the systemd unit must end in a way that the unit restarts.
func TestUnitRestartsAfterACrash(t *testing.T) {
	if os.Getenv("NOVA_TEST_CRASH") != "" {
		if err := syscall.Setrlimit(syscall.RLIMIT_CORE, &syscall.Rlimit{}); err == nil {
			panic("on purpose")
		}
		return
	}
	testkit.Long(t)
	unit, err := os.ReadFile("../../deploy/systemd/nova.service")
	if err != nil {
		t.Fatal(err)
	}
	setting := func(name string) (words []string) {
		for _, m := range regexp.MustCompile(`(?m)^`+name+`=(.*)`).FindAllSubmatch(unit, -1) {
			words = append(words, strings.Fields(string(m[1]))...)
		}
		return words
	}
	cmd := exec.CommandContext(testkit.Context(t), os.Args[0], "-test.run=^"+t.Name()+"$")
	cmd.Env = append(setting("Environment"), "NOVA_TEST_CRASH=1")
	out, err := cmd.CombinedOutput()
	if !strings.Contains(string(out), "panic: on purpose") || slices.Contains(setting("RestartPreventExitStatus"), strconv.Itoa(cmd.ProcessState.ExitCode())) {
		t.Errorf("%v: %.200s", err, out)
	}
}
