//! A client as a process: its output is read as it comes, and it is killed by its process id.
//!
//! Every wait has a deadline; a failure shows the program's output. Not here: which programs
//! (`main.rs`).

use std::{
    io::{BufRead, BufReader, Read, Write},
    process::{Child, ChildStdin, Command, Stdio},
    sync::mpsc::{Receiver, Sender, channel},
    thread,
    time::{Duration, Instant},
};

use libtest_mimic::Failed;

/// Maximum time of a wait: longer than the program's own two minutes, so that it can report the
/// reason.
const TIMEOUT: Duration = Duration::from_secs(180);

/// A running client.
pub(crate) struct Program {
    child: Child,
    stdin: Option<ChildStdin>,
    lines: Receiver<String>,
    output: Vec<String>,
}

impl Program {
    /// Starts the program, with pipes for its input and output.
    pub(crate) fn start(mut command: Command) -> Result<Self, Failed> {
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child =
            command.spawn().map_err(|error| format!("cannot start {command:?}: {error}"))?;
        let (sender, lines) = channel();
        follow(child.stdout.take(), sender.clone());
        follow(child.stderr.take(), sender);
        let stdin = child.stdin.take();
        Ok(Self { child, stdin, lines, output: Vec::new() })
    }

    /// Sends a line to its input.
    pub(crate) fn send_line(&mut self, line: &str) -> Result<(), Failed> {
        let stdin = self.stdin.as_mut().ok_or("its input is closed")?;
        Ok(writeln!(stdin, "{line}").and_then(|()| stdin.flush())?)
    }

    /// Reads lines until one contains `wanted`, and returns it.
    pub(crate) fn line_with(&mut self, wanted: &str) -> Result<String, Failed> {
        let deadline = Instant::now() + TIMEOUT;
        while let Ok(line) =
            self.lines.recv_timeout(deadline.saturating_duration_since(Instant::now()))
        {
            self.output.push(line.clone());
            if line.contains(wanted) {
                return Ok(line);
            }
        }
        Err(format!("it did not print `{wanted}`, but:\n{}", self.output.join("\n")).into())
    }

    /// Closes its input, waits until it exits, and requires success.
    pub(crate) fn end(mut self) -> Result<(), Failed> {
        self.stdin = None;
        let deadline = Instant::now() + TIMEOUT;
        // When both pipes are closed, it has exited or is about to.
        while let Ok(line) =
            self.lines.recv_timeout(deadline.saturating_duration_since(Instant::now()))
        {
            self.output.push(line);
        }
        while Instant::now() < deadline {
            if let Some(status) = self.child.try_wait()? {
                let failure =
                    || Failed::from(format!("it ended with {status}:\n{}", self.output.join("\n")));
                return if status.success() { Ok(()) } else { Err(failure()) };
            }
            thread::sleep(Duration::from_millis(10));
        }
        Err(format!("it does not exit:\n{}", self.output.join("\n")).into())
    }
}

impl Drop for Program {
    fn drop(&mut self) {
        // Fails if it has already exited.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

fn follow(pipe: Option<impl Read + Send + 'static>, lines: Sender<String>) {
    let Some(pipe) = pipe else { return };
    thread::spawn(move || {
        for line in BufReader::new(pipe).split(b'\n').map_while(Result::ok) {
            if lines.send(String::from_utf8_lossy(&line).into_owned()).is_err() {
                break;
            }
        }
    });
}
