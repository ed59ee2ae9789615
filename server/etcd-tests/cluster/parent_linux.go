package cluster

import (
	"os/exec"
	"syscall"
)

// exitWithParent makes the kernel kill the program if the test itself is killed.
func exitWithParent(command *exec.Cmd) {
	if command.SysProcAttr == nil {
		command.SysProcAttr = &syscall.SysProcAttr{}
	}
	command.SysProcAttr.Pdeathsig = syscall.SIGKILL
}
