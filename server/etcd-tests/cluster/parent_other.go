//go:build !linux

package cluster

import "os/exec"

// exitWithParent does nothing: only Linux can kill a program when its parent is killed.
func exitWithParent(*exec.Cmd) {}
