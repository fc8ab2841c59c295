package main

import (
	"context"
	"fmt"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
)

var clusterCommands = []call{
	command("status", stored),
	command("members", stored),
	command("doctor", stored),
	command("events", stored),
	command("top", stored, "-n", "1"),
	command("verify", stored),
	command("maps", stored),
}

var entryCommands = []call{
	command("keys", stored, "-m", "{map}", "-all"),
	command("get", stored, "-m", "{map}", "{key}"),
	command("set", stored, "-m", "{map}", "{key}", "{value}"),
	command("ttl", stored, "-m", "{map}", "{key}"),
	command("expire", stored, "-m", "{map}", "{key}", "1h"),
	command("del", consumed, "-m", "{map}", "{key}"),
	command("clear", emptied, "{map}"),
}

var tagCommands = []call{command("invalidate-tags", consumed, "{tag}")}

var localCommands = []call{
	command("completion", stored, "bash"),
	{"imdgo version", stored, version.open, floor{"the program true", plain(func(f *fixture) { f.execute("true") })}},
}

// version is the floor of the other commands, because it only starts and ends the process.
var version = floor{"imdgo version", func(f *fixture) side {
	program := f.build()
	return plain(func(f *fixture) { f.execute(program, "version") })(f)
}}

// command returns the call of a subcommand, as a process.
func command(name string, p pattern, args ...string) call {
	open := func(f *fixture) (*httptest.Server, contents) {
		f.build()
		return openAPI(f)
	}
	return call{"imdgo " + name, p, each(open, func(f *fixture, s *httptest.Server, keys []string) {
		expanded := []string{name, "-addr", s.URL}
		for _, arg := range args {
			expanded = append(expanded, f.expand(arg, keys))
		}
		f.execute(f.program, expanded...)
	}), version}
}

// build returns the path of the command imdgo. The first call builds it.
func (s *session) build() string {
	if s.program != "" {
		return s.program
	}
	dir := must(os.MkdirTemp("", "imdgo-calls"))
	s.atEnd(func() { check(os.RemoveAll(dir)) })
	program := filepath.Join(dir, "imdgo")
	limited, cancel := context.WithTimeout(ctx, 10*patience)
	defer cancel()
	cmd := exec.CommandContext(limited, "go", "build", "-o", program, "./cmd/imdgo")
	cmd.Dir = filepath.Join(sourceDir(), "../..")
	runProcess(cmd)
	s.program = program
	return program
}

// execute runs a program with an empty environment, and counts its CPU time.
func (f *fixture) execute(program string, args ...string) {
	limited, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	cmd := exec.CommandContext(limited, program, args...)
	cmd.Env = []string{}
	runProcess(cmd)
	f.childCPU += cmd.ProcessState.UserTime() + cmd.ProcessState.SystemTime()
}

func runProcess(cmd *exec.Cmd) {
	output, err := cmd.CombinedOutput()
	if err != nil {
		check(fmt.Errorf("running %s: %w: %.500s", filepath.Base(cmd.Path), err, output))
	}
}
