// Package cluster starts clusters of Quorate or of genuine etcd on loopback, as real processes.
//
// It installs and builds nothing: `cargo xtask` does that, and names the programs in environment
// variables.
package cluster

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"time"
)

// Deadline limits every wait. It is long, because a busy machine must not fail a test.
const Deadline = 2 * time.Minute

// T is what this package needs of testing.T, so that a benchmark can use it, too.
type T interface {
	Helper()
	Cleanup(func())
	Failed() bool
	Fatalf(format string, args ...any)
	Logf(format string, args ...any)
	TempDir() string
}

// Check ends the test if there is an error.
func Check(t T, err error) {
	t.Helper()
	if err != nil {
		t.Fatalf("%v", err)
	}
}

// Program returns the path in an environment variable, which must be set.
func Program(t T, variable string) string {
	t.Helper()
	path := os.Getenv(variable)
	if path == "" {
		t.Fatalf("%s is not set: run this with `cargo xtask`, as CONTRIBUTING.md says", variable)
	}
	return path
}

// Context returns a context that ends with the test, or after twice the Deadline.
func Context(t T) context.Context {
	ctx, cancel := context.WithTimeout(context.Background(), 2*Deadline)
	t.Cleanup(cancel)
	return ctx
}

// Eventually repeats an attempt until it succeeds, and ends the test after the Deadline.
func Eventually(t T, what string, attempt func() error) {
	t.Helper()
	end := time.Now().Add(Deadline)
	for pause := 20 * time.Millisecond; ; pause = min(2*pause, 500*time.Millisecond) {
		err := attempt()
		if err == nil {
			return
		}
		if time.Now().After(end) {
			t.Fatalf("waited %v for %s: %v", Deadline, what, err)
		}
		time.Sleep(pause)
	}
}

var usedAddresses sync.Map

// FreeAddress returns an unused address on loopback. Its port is below those that the kernel gives
// to outgoing connections, so it stays free while its process is restarted.
func FreeAddress() string {
	for {
		address := fmt.Sprintf("127.0.0.1:%d", 12_000+rand.IntN(8_000))
		if _, used := usedAddresses.LoadOrStore(address, true); used {
			continue
		}
		if listener, err := net.Listen("tcp", address); err == nil {
			listener.Close()
			return address
		}
	}
}

// Process is a program in the background.
type Process struct {
	command *exec.Cmd
	exited  chan struct{}
	log     string
}

// Start runs a program until the test ends. If the test fails, the end of its output is printed.
func Start(t T, command *exec.Cmd) *Process {
	t.Helper()
	log, err := os.Create(filepath.Join(t.TempDir(), "log"))
	Check(t, err)
	defer log.Close()

	command.Stdout = log
	command.Stderr = log
	exitWithParent(command)
	Check(t, command.Start())

	process := &Process{command: command, exited: make(chan struct{}), log: log.Name()}
	go func() {
		_ = command.Wait()
		close(process.exited)
	}()
	t.Cleanup(func() {
		process.Kill()
		if t.Failed() {
			output := process.Output()
			t.Logf("output of %s:\n%s", filepath.Base(command.Path), output[max(0, len(output)-2500):])
		}
	})
	return process
}

// Output returns what the process has printed so far.
func (p *Process) Output() string {
	output, _ := os.ReadFile(p.log)
	return string(output)
}

// WaitFor waits until the process has printed a text.
func (p *Process) WaitFor(t T, text string) {
	t.Helper()
	Eventually(t, "the output "+text, func() error {
		running := p.IsRunning()
		if strings.Contains(p.Output(), text) {
			return nil
		}
		if !running {
			t.Fatalf("%s has exited without printing %q", p.command, text)
		}
		return errors.New("it wasn't printed")
	})
}

// Pid returns the process id.
func (p *Process) Pid() int {
	return p.command.Process.Pid
}

// IsRunning returns whether the process hasn't exited yet.
func (p *Process) IsRunning() bool {
	select {
	case <-p.exited:
		return false
	default:
		return true
	}
}

// Signal sends a signal, and doesn't wait for its effect.
func (p *Process) Signal(signal syscall.Signal) {
	_ = p.command.Process.Signal(signal)
}

// Kill sends SIGKILL, and waits for the exit.
func (p *Process) Kill() {
	_ = p.command.Process.Kill()
	<-p.exited
}

// Stop sends SIGTERM, and waits for the exit. After the Deadline it kills the process.
func (p *Process) Stop() {
	p.Signal(syscall.SIGTERM)
	select {
	case <-p.exited:
	case <-time.After(Deadline):
		p.Kill()
	}
}

// Run runs a program for the Deadline at most, and returns its standard output.
func Run(command *exec.Cmd) (string, error) {
	var output, errorOutput bytes.Buffer
	command.Stdout = &output
	command.Stderr = &errorOutput
	if err := command.Start(); err != nil {
		return "", err
	}

	timer := time.AfterFunc(Deadline, func() { _ = command.Process.Kill() })
	defer timer.Stop()
	if err := command.Wait(); err != nil {
		return output.String(), fmt.Errorf("%s: %w\n%s%s", command, err, &output, &errorOutput)
	}
	return output.String(), nil
}

// MustRun is like Run, but a failure ends the test.
func MustRun(t T, command *exec.Cmd) string {
	t.Helper()
	output, err := Run(command)
	Check(t, err)
	return output
}
