package deploytest

import (
	"cmp"
	"encoding/json"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"
)

// unit reads a systemd unit.
func (s *Service) unit(t *testing.T, text string) {
	for line := range strings.Lines(strings.ReplaceAll(text, "\\\n", " ")) {
		switch key, value, _ := strings.Cut(strings.TrimSpace(line), "="); key {
		case "ExecStart":
			_, args, _ := strings.Cut(value, " ")
			s.Args = strings.Fields(args)
		case "StateDirectory":
			s.provided = append(s.provided, "/var/lib/"+value)
		case "ReadOnlyPaths":
			s.provided = append(s.provided, value)
		case "LoadCredential":
			name, _, _ := strings.Cut(value, ":")
			s.provided = append(s.provided, "${CREDENTIALS_DIRECTORY}/"+name)
		case "TimeoutStopSec":
			var err error
			s.kill, err = time.ParseDuration(value + "s")
			check(t, err)
		}
	}
}

// image reads a Containerfile.
func (s *Service) image(t *testing.T, text string) {
	s.provided = []string{"/etc/nova"} // which the README mounts
	var ports []string
	for line := range strings.Lines(text) {
		switch key, value, _ := strings.Cut(strings.TrimSpace(line), " "); key {
		case "CMD":
			check(t, json.Unmarshal([]byte(value), &s.Args))
		case "WORKDIR":
			s.provided = append(s.provided, value)
		case "EXPOSE":
			ports = strings.Fields(value)
		}
	}
	for _, port := range ports {
		s.flagOf(t, port)
	}
}

type probe struct {
	HTTPGet struct{ Path, Port, Scheme string }
}

type pod struct {
	TerminationGracePeriodSeconds int
	SecurityContext               struct {
		FSGroup             int
		FSGroupChangePolicy string
	}
	Containers [1]struct {
		Args  []string
		Env   []struct{ Name, Value string }
		Ports []struct {
			Name          string
			ContainerPort int
		}
		Resources                                   struct{ Limits struct{ Memory string } }
		VolumeMounts                                []struct{ MountPath string }
		StartupProbe, LivenessProbe, ReadinessProbe probe
	}
}

// manifest reads a Kubernetes manifest whose first document is the workload.
func (s *Service) manifest(t *testing.T, file string) {
	workload := objects(t, file)[0]
	spec := workload.Spec.Template.Spec
	if sc := spec.SecurityContext; sc.FSGroup == 0 || sc.FSGroupChangePolicy == "OnRootMismatch" {
		t.Errorf("%s: with %+v, the pod can't open its files after a change of runAsUser", s.File, sc)
	}
	c := spec.Containers[0]
	s.Args, s.kill = c.Args, time.Duration(spec.TerminationGracePeriodSeconds)*time.Second
	s.Args = expand(t, s.Args, c.Env)
	for _, m := range c.VolumeMounts {
		s.provided = append(s.provided, m.MountPath)
	}
	flags := map[string]string{}
	for _, p := range c.Ports {
		flags[p.Name] = s.flagOf(t, strconv.Itoa(p.ContainerPort))
	}
	for _, p := range []probe{c.StartupProbe, c.LivenessProbe, c.ReadinessProbe} {
		get := p.HTTPGet
		if flags[get.Port] == "" {
			t.Fatalf("%s: the probe %+v names no port of the container", s.File, get)
		}
		scheme := strings.ToLower(cmp.Or(get.Scheme, "http"))
		s.Probes = append(s.Probes, Probe{Scheme: scheme, Flag: flags[get.Port], Path: get.Path})
	}
	s.Probes = append(s.Probes, scrape(t, file, workload, flags))
}

// expand replaces each $(NAME) in args, as the kubelet does. A variable that the cluster fills gets a sample value.
func expand(t *testing.T, args []string, env []struct{ Name, Value string }) (expanded []string) {
	samples := map[string]string{"NATS_URL": "nats://nats:4222", "SITE": "eu", "POD": "router-0"}
	var pairs []string
	for _, v := range env {
		value := strings.NewReplacer(pairs...).Replace(cmp.Or(v.Value, samples[v.Name]))
		pairs = append(pairs, "$("+v.Name+")", value)
	}
	for _, arg := range args {
		if arg = strings.NewReplacer(pairs...).Replace(arg); strings.Contains(arg, "$(") {
			t.Errorf("%s has a variable that the container lacks", arg)
		}
		expanded = append(expanded, arg)
	}
	return expanded
}

// flagOf returns the flag that opens a port on all interfaces.
func (s *Service) flagOf(t *testing.T, port string) string {
	i := slices.IndexFunc(s.Args, func(arg string) bool { return strings.HasSuffix(arg, "=:"+port) })
	if i < 0 {
		t.Fatalf("%s: no flag opens port %s", s.File, port)
	}
	return strings.TrimSuffix(s.Args[i], "=:"+port)
}
