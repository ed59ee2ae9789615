//! Resources that the operating system can run out of: the errors that mean that, and the limit of
//! open files.
//!
//! A process that has used up its file descriptors can still close connections, and files can be
//! removed from a full disk. So these errors are no reason to stop: the caller tries again, or does
//! without the resource. Not here: retries, and the decision which caller has to wait.

use std::io;

use rustix::io::Errno;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// Whether an error says that a resource is used up that can become free again: disk space, a
/// quota, file descriptors of the process or of the system, or memory of the kernel. An error of
/// the device is none of these.
pub fn is_shortage(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded | io::ErrorKind::OutOfMemory
    ) || matches!(
        Errno::from_io_error(error),
        Some(Errno::MFILE | Errno::NFILE | Errno::NOMEM | Errno::NOSPC)
    )
}

/// Returns how many files this process may have open, including sockets; `u64::MAX` if there is no
/// limit.
pub fn open_files_max() -> u64 {
    getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX)
}

/// Raises the limit of open files as far as this process may, and returns the resulting limit.
///
/// Services start with a soft limit of 1024, for programs that use `select`. This one doesn't.
pub fn raise_open_files_max() -> u64 {
    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    if current != maximum {
        // If the system refuses, the old limit is returned.
        let _ = setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum });
    }
    open_files_max()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shortage_is_distinguished_from_a_broken_device() {
        let shortages = [Errno::MFILE, Errno::NFILE, Errno::NOMEM, Errno::NOSPC, Errno::DQUOT];
        assert!(shortages.into_iter().all(|errno| is_shortage(&errno.into())));
        let others = [Errno::IO, Errno::ROFS, Errno::ACCESS, Errno::NOENT];
        assert!(!others.into_iter().any(|errno| is_shortage(&errno.into())));
        assert!(
            is_shortage(&io::Error::from(io::ErrorKind::StorageFull)),
            "a simulated disk has no error numbers"
        );
    }
}
