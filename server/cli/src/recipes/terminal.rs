//! [`Terminal`]: reads and sets the process group in the foreground of the terminal.
//!
//! Keys such as Ctrl-C and Ctrl-Z send signals to the foreground group, and only that group can
//! read. After giving the terminal to a command, take it back. Otherwise the shell's next command
//! stops as soon as it reads.

use std::fs::File;

use nix::sys::signal::{SigSet, SigmaskHow, Signal as Blocked};
use rustix::{
    process::Pid,
    termios::{tcgetpgrp, tcsetpgrp},
};

/// The terminal from which this process was started.
#[derive(Debug)]
pub(super) struct Terminal(File);

impl Terminal {
    /// Returns the controlling terminal; `None` if there is none, as in services. Standard input
    /// may be a pipe even if there is one.
    pub(super) fn controlling() -> Option<Self> {
        File::options().read(true).write(true).open("/dev/tty").ok().map(Self)
    }

    pub(super) fn foreground(&self) -> Option<Pid> {
        tcgetpgrp(&self.0).ok()
    }

    /// Moves a group to the foreground. This also works from the background. If the terminal was
    /// closed, nothing happens.
    pub(super) fn set_foreground(&self, group: Pid) {
        let mut blocked = SigSet::empty();
        blocked.add(Blocked::SIGTTOU);
        // The system stops a background process that does this, unless the process blocks the
        // signal.
        if let Ok(before) = blocked.thread_swap_mask(SigmaskHow::SIG_BLOCK) {
            let _ = tcsetpgrp(&self.0, group);
            let _ = before.thread_set_mask();
        }
    }
}
