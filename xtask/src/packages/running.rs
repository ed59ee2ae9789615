//! Programs that run during a test: in another root, with deadlines, and stopped for certain.
//!
//! Not here: what is expected of them.

use std::{
    fs::{self, File},
    io::{BufRead, BufReader, ErrorKind, Read, Write},
    net::{TcpListener, TcpStream},
    os::unix::{fs::PermissionsExt, net::UnixDatagram},
    path::{Path, PathBuf},
    process::{Child, Command, ExitStatus, Stdio},
    thread::sleep,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, bail, ensure};
use serde_json::Value;

use super::{monitoring, quiet};

/// The binary of the tests is slow, and so are the machines of CI.
const DEADLINE: Duration = Duration::from_secs(60);

/// Runs a program with another root, in which `/proc` and `/dev` are mounted. `$1` is the root,
/// `$2` is `ro` if only `/tmp` and `/var/lib/quorate` can be written to, and `$3` is the user.
const ENTER: &str = r#"
root=$1 mode=$2 user=$3
shift 3
mount --bind "$root" "$root"
mount -t proc proc "$root/proc"
mount --rbind /dev "$root/dev"
if [ "$mode" = ro ]; then
    mount --bind "$root/var/lib/quorate" "$root/var/lib/quorate"
    mount -t tmpfs tmpfs "$root/tmp"
    mount -o remount,bind,ro "$root"
fi
exec chroot --userspec="$user" "$root" "$@"
"#;

/// The root of another system.
pub(super) struct Root {
    pub(super) path: PathBuf,
    /// Whether programs can write only where the container image allows it.
    pub(super) read_only: bool,
}

impl Root {
    /// Returns a command that runs in this root, as a user (`name:group` or numbers).
    pub(super) fn command(&self, user: &str, program: &[&str]) -> Command {
        let mut command = Command::new("unshare");
        command
            .args(["--mount", "--propagation", "private", "sh", "-euc", ENTER, "enter"])
            .arg(&self.path);
        command.arg(if self.read_only { "ro" } else { "rw" }).arg(user).args(program);
        command.env_clear().env("PATH", "/usr/sbin:/usr/bin:/sbin:/bin").current_dir("/");
        command
    }

    /// Runs a program as root, and returns what it prints.
    pub(super) fn run(&self, program: &[&str]) -> Result<String> {
        quiet(self.command("root:root", program))
    }
}

/// A process that is killed at the end of the test, if it is still running then.
pub(super) struct Running {
    child: Child,
    log: PathBuf,
}

impl Running {
    /// Starts a program whose messages go to a file.
    pub(super) fn start(mut command: Command, log: &Path) -> Result<Self> {
        command.stderr(File::create(log)?).stdin(Stdio::piped()).stdout(Stdio::piped());
        Ok(Self { child: command.spawn().context("cannot start it")?, log: log.to_path_buf() })
    }

    pub(super) fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Sends SIGTERM.
    pub(super) fn terminate(&self) -> Result<()> {
        let mut kill = Command::new("sh");
        kill.args(["-c", "kill -TERM \"$1\"", "kill"]).arg(self.child.id().to_string());
        quiet(kill).map(drop)
    }

    /// Waits until the process exits with success.
    pub(super) fn wait(mut self) -> Result<()> {
        let deadline = Instant::now() + DEADLINE;
        let status: ExitStatus = loop {
            if let Some(status) = self.child.try_wait()? {
                break status;
            }
            ensure!(Instant::now() < deadline, "it doesn't exit\n{}", self.messages());
            sleep(Duration::from_millis(10));
        };
        ensure!(status.success(), "it exited with {status}\n{}", self.messages());
        Ok(())
    }

    /// Returns the end of what the process has written to standard error.
    pub(super) fn messages(&self) -> String {
        let text = fs::read(&self.log).unwrap_or_default();
        let text = String::from_utf8_lossy(&text[text.len().saturating_sub(4_000)..]).into_owned();
        format!("its last messages:\n{text}")
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        // It may have exited already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// The arguments with which [`try_dev`] starts `quorate`. With `--commands`, it exits when its
/// input is closed, also if another program has started it.
pub(super) const DEV: [&str; 7] =
    ["dev", "--nodes", "1", "--random-ports", "--commands", "--output", "json"];

/// Uses `quorate dev`: starts a cluster of one node, writes a value, reads it, and ends the
/// cluster. `client` runs `quorate` with other arguments.
pub(super) fn try_dev(log: &Path, dev: Command, client: impl Fn(&[&str]) -> Command) -> Result<()> {
    with_dev(log, dev, |ready| {
        try_value(ready["endpoints"][0].as_str().context("it names its address")?, client)?;
        let http = ready["http"][0].as_str().context("it names its HTTP port")?;
        monitoring::check_metrics(&page(http, "/metrics")?)
    })
}

/// Starts `quorate dev`, calls `using` with what it prints when it is ready, and ends it.
pub(super) fn with_dev(
    log: &Path,
    dev: Command,
    using: impl FnOnce(&Value) -> Result<()>,
) -> Result<()> {
    let mut dev = Running::start(dev, log)?;
    let mut line = String::new();
    BufReader::new(dev.child.stdout.take().context("its output is read")?).read_line(&mut line)?;
    let ready: Value = serde_json::from_str(&line)
        .with_context(|| format!("`quorate dev`: {}", dev.messages()))?;

    using(&ready)?;
    drop(dev.child.stdin.take());
    dev.wait()
}

/// Returns a page of an HTTP port.
fn page(address: &str, path: &str) -> Result<String> {
    let mut connection = TcpStream::connect(address)?;
    write!(connection, "GET {path} HTTP/1.0\r\nHost: localhost\r\n\r\n")?;
    let mut answer = String::new();
    connection.read_to_string(&mut answer)?;
    let (head, body) = answer.split_once("\r\n\r\n").context("the answer is not HTTP")?;
    ensure!(head.contains(" 200 "), "{path}: {head}");
    Ok(body.into())
}

/// Writes a value, calls a recipe, and reads the value.
pub(super) fn try_value(endpoint: &str, command: impl Fn(&[&str]) -> Command) -> Result<()> {
    quiet(command(&["--endpoints", endpoint, "create", "/greeting", "hello"]))?;
    quiet(command(&["--endpoints", endpoint, "counter", "add", "visits", "1"]))?;
    expect_value(endpoint, command)
}

/// Reads the value that [`try_value`] has written.
pub(super) fn expect_value(endpoint: &str, command: impl Fn(&[&str]) -> Command) -> Result<()> {
    let value = quiet(command(&["--endpoints", endpoint, "get", "/greeting"]))?;
    ensure!(value.contains("hello"), "expected the value that was written, got {value:?}");
    Ok(())
}

/// Returns free ports of 127.0.0.1.
pub(crate) fn free_ports<const N: usize>() -> Result<[String; N]> {
    let listeners =
        (0..N).map(|_| TcpListener::bind("127.0.0.1:0")).collect::<Result<Vec<_>, _>>()?;
    let addresses = listeners
        .iter()
        .map(|listener| Ok(listener.local_addr()?.to_string()))
        .collect::<Result<Vec<_>>>();
    addresses?.try_into().ok().context("there are as many addresses as listeners")
}

/// The socket on which systemd would receive the messages of a service.
pub(super) struct Notifications {
    socket: UnixDatagram,
    received: String,
}

impl Notifications {
    /// Every user can send to it.
    pub(super) fn listen(path: &Path) -> Result<Self> {
        if path.exists() {
            fs::remove_file(path)?;
        }
        let socket = UnixDatagram::bind(path).with_context(|| {
            format!(
                "{}: the path may be too long; set CARGO_TARGET_DIR to a shorter one",
                path.display()
            )
        })?;
        fs::set_permissions(path, PermissionsExt::from_mode(0o777))?;
        socket.set_read_timeout(Some(Duration::from_secs(1)))?;
        Ok(Self { socket, received: String::new() })
    }

    /// Waits until the service has sent this line.
    pub(super) fn wait_for(&mut self, line: &str, service: &Running) -> Result<()> {
        let deadline = Instant::now() + DEADLINE;
        let mut buffer = [0; 4_096];
        while !self.received.lines().any(|received| received == line) {
            match self.socket.recv(&mut buffer) {
                Ok(length) => self.received += &String::from_utf8_lossy(&buffer[..length]),
                Err(error)
                    if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut) => {}
                Err(error) => bail!(error),
            }
            let received = &self.received;
            ensure!(
                Instant::now() < deadline,
                "the service didn't send {line} to systemd, only {received:?}\n{}",
                service.messages()
            );
        }
        Ok(())
    }
}
