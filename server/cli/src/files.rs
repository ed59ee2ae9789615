//! Reads and writes the files of commands. `-` is standard input or output, and pipes work like
//! files.
//!
//! A new file has a temporary name until it is complete. If it never is, it is removed, also when a
//! signal stops the command.

use std::{
    fs::{self, File, OpenOptions},
    io::{self, Read, Write},
    os::unix::fs::OpenOptionsExt,
    path::{Path, PathBuf},
};

use crate::exit::{Exit, Failure, Outcome};

/// Reading ends here, because a pipe or a device may have no end. No value or recipe is this large.
const READ_MIB_MAX: u64 = 256;

/// Reads a whole file.
///
/// Errors: Failed, naming the file.
pub fn read(file: &Path) -> Outcome<Vec<u8>> {
    let source: Box<dyn Read> = if file.as_os_str() == "-" {
        Box::new(io::stdin())
    } else {
        Box::new(File::open(file).map_err(named(file))?)
    };

    let limit = READ_MIB_MAX << 20;
    let mut bytes = Vec::new();
    if source.take(limit + 1).read_to_end(&mut bytes).map_err(named(file))? as u64 > limit {
        let file = file.display();
        return Err(Failure::failed(format!(
            "{file} has more than {READ_MIB_MAX} MiB, which no cluster accepts; check its name"
        )));
    }
    Ok(bytes)
}

fn named(file: &Path) -> impl Fn(io::Error) -> Failure {
    move |error| Failure::failed(format!("{}: {error}", file.display()))
}

/// A new file with a temporary name. It is removed on drop unless it was finished.
pub struct NewFile {
    file: File,
    path: PathBuf,
    is_complete: bool,
}

impl NewFile {
    /// Creates a file with these permissions in the folder of `target`.
    ///
    /// Errors: those of the file system.
    pub fn create(target: &Path, mode: u32) -> io::Result<Self> {
        let folder = target.parent().unwrap_or(Path::new("."));
        for number in 0.. {
            let path = folder.join(format!(".quorate-new-{}-{number}", std::process::id()));
            // `create_new` never opens a file or link that another process has put there.
            match OpenOptions::new().write(true).create_new(true).mode(mode).open(&path) {
                Ok(file) => return Ok(Self { file, path, is_complete: false }),
                Err(error) if error.kind() == io::ErrorKind::AlreadyExists && number < 100 => {}
                Err(error) => return Err(error),
            }
        }
        Err(io::ErrorKind::AlreadyExists.into())
    }

    /// Renames the file to its final name. This replaces a file or link of that name; a folder is
    /// an error.
    ///
    /// Errors: those of the file system.
    pub fn finish(mut self, target: &Path) -> io::Result<()> {
        fs::rename(&self.path, target)?;
        self.is_complete = true;
        Ok(())
    }
}

impl Write for NewFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.file.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

impl Drop for NewFile {
    fn drop(&mut self) {
        if !self.is_complete {
            let _ = fs::remove_file(&self.path);
        }
    }
}

/// Where a command writes the data that it receives.
pub enum Destination {
    /// A file that gets its name when it is complete.
    File(NewFile, PathBuf),
    /// Standard output, a pipe or a device. What was written there can't be undone.
    Stream(Box<dyn Write>),
}

impl Destination {
    /// Opens the destination. Only the owner can read a new file.
    ///
    /// Errors: Conflict if the file exists and `force` isn't set; Failed, naming the file.
    pub fn open(target: &Path, force: bool) -> Outcome<Self> {
        if target.as_os_str() == "-" {
            return Ok(Self::Stream(Box::new(io::stdout())));
        }

        // /dev/stdout may be a link to a file, which must not be replaced by a new one.
        let is_stream = target.starts_with("/dev") || target.starts_with("/proc");
        match fs::metadata(target) {
            Ok(found) if is_stream || !(found.is_file() || found.is_dir()) => {
                let opened = OpenOptions::new().write(true).open(target).map_err(named(target))?;
                return Ok(Self::Stream(Box::new(opened)));
            }
            Ok(_) if !force => {
                let text = format!(
                    "{}: it exists; name another file, or add --force to write over it",
                    target.display()
                );
                return Err(Failure::new(Exit::Conflict, text));
            }
            _ => {}
        }

        let file = NewFile::create(target, 0o600).map_err(named(target))?;
        Ok(Self::File(file, target.into()))
    }

    /// Appends data.
    ///
    /// Errors: Failed, naming the file.
    pub fn write(&mut self, bytes: &[u8]) -> Outcome {
        match self {
            Self::File(file, target) => file.write_all(bytes).map_err(named(target)),
            Self::Stream(stream) => stream.write_all(bytes).map_err(named(Path::new("output"))),
        }
    }

    /// Completes the output. A file gets its name after it was written to disk and checked by
    /// `verify`.
    ///
    /// Errors: those of `verify`; Failed, naming the file.
    pub fn finish(self, verify: impl FnOnce(&Path) -> Outcome) -> Outcome {
        match self {
            Self::File(file, target) => {
                file.file.sync_all().map_err(named(&target))?;
                verify(&file.path)?;
                file.finish(&target).map_err(named(&target))
            }
            Self::Stream(mut stream) => stream.flush().map_err(named(Path::new("output"))),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{PermissionsExt, symlink};

    use super::*;

    #[test]
    fn a_file_replaces_a_link_and_not_what_it_points_to() {
        let dir = tempfile::tempdir().expect("a folder");
        let victim = dir.path().join("victim");
        let link = dir.path().join("link");
        fs::write(&victim, b"mine").expect("a file");
        symlink(&victim, &link).expect("a link");
        assert_eq!(Destination::open(&link, false).err().expect("it exists").exit, Exit::Conflict);
        let mut file = Destination::open(&link, true).expect("a new file");
        file.write(b"theirs").expect("written");
        file.finish(|_| Ok(())).expect("renamed");
        assert_eq!(fs::read(&victim).expect("untouched"), b"mine");
        assert_eq!(fs::read(&link).expect("replaced"), b"theirs");
        let found = fs::symlink_metadata(&link).expect("there");
        assert_eq!((found.is_symlink(), found.permissions().mode() & 0o777), (false, 0o600));
    }

    #[test]
    fn nothing_is_left_of_a_file_that_was_not_completed() {
        let dir = tempfile::tempdir().expect("a folder");
        let target = dir.path().join("b.qs");
        let open = || Destination::open(&target, false).expect("a new file");
        drop(open());
        let refused = open().finish(|_| Err(Failure::failed("damaged"))).expect_err("damaged");
        assert_eq!(
            (refused.text.as_str(), fs::read_dir(dir.path()).expect("a folder").count()),
            ("damaged", 0)
        );
    }

    #[test]
    fn a_pipe_stays_a_pipe() {
        let dir = tempfile::tempdir().expect("a folder");
        let pipe = dir.path().join("pipe");
        rustix::fs::mkfifoat(rustix::fs::CWD, &pipe, rustix::fs::Mode::RWXU).expect("a pipe");
        let reader = std::thread::spawn({
            let pipe = pipe.clone();
            move || fs::read(pipe)
        });
        let mut stream = Destination::open(&pipe, false).expect("opened");
        stream.write(b"data").expect("written");
        stream
            .finish(|_| Err(Failure::failed("a pipe can't be read again")))
            .expect("nothing is verified");
        assert_eq!(reader.join().expect("no panic").expect("readable"), b"data");
    }
}
