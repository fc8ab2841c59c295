//go:build !linux

package main

import (
	"errors"
	"os"
	"os/exec"
)

func ownMounts(*exec.Cmd) bool { return false }

func playReal(options) error { return errors.New("real clusters need Linux") }

func fastDir() string { return os.TempDir() }
