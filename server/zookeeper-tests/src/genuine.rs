//! Runs a real ZooKeeper server as a process of the test: standalone, with its own data directory
//! and a free loopback port.
//!
//! It answers when `start` returns, and is killed by its process id when dropped. Its log is not
//! synced, because the tests compare replies and not durability. Not here: the comparison
//! (`pair.rs`).

use std::{
    io::{Read, Write},
    net::{Shutdown, SocketAddr, TcpStream},
    process::{Child, Stdio},
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, bail};
use tempfile::TempDir;

use crate::tools::Tools;

/// Maximum time for a start: Java needs seconds on a busy machine.
const TIMEOUT: Duration = Duration::from_secs(60);

/// The digest of `super:secret`, as the setting needs it.
pub const SUPER_DIGEST: &str = "super:lK75jTNcA+U9vtVEw5vB51mj/w4=";

/// A running server.
#[derive(Debug)]
pub struct Genuine {
    child: Child,
    address: SocketAddr,
    home: TempDir,
}

impl Genuine {
    /// Starts a server with the settings `extra` (lines of zoo.cfg).
    ///
    /// Errors: Java does not start it within 60 s; the error has the end of its output.
    pub fn start(tools: &Tools, extra: &str) -> Result<Self> {
        let home = TempDir::new()?;
        let port = quorate_seam::free_ports(1)?[0];
        let address = SocketAddr::from(([127, 0, 0, 1], port));
        let config = home.path().join("zoo.cfg");
        let data = home.path().join("data");
        std::fs::write(
            &config,
            format!(
                "dataDir={}\n\
                 clientPort={port}\n\
                 clientPortAddress=127.0.0.1\n\
                 maxClientCnxns=0\n\
                 admin.enableServer=false\n\
                 4lw.commands.whitelist=*\n\
                 extendedTypesEnabled=true\n\
                 {extra}",
                data.display()
            ),
        )?;

        let log = std::fs::File::create(home.path().join("log"))?;
        let mut java = tools.java(None);
        java.args(["-Dzookeeper.forceSync=no", "-Dznode.container.checkIntervalMs=500"]);
        java.arg(format!("-Dzookeeper.DigestAuthenticationProvider.superDigest={SUPER_DIGEST}"));
        java.arg("org.apache.zookeeper.server.ZooKeeperServerMain").arg(&config);
        java.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
        let child = java.spawn().context("cannot start java")?;
        let mut server = Self { child, address, home };

        let deadline = Instant::now() + TIMEOUT;
        // While it starts, it may never answer a request: hence the short timeout of each.
        while !request(address, "srvr", Duration::from_secs(2))
            .is_ok_and(|answer| answer.starts_with("Zookeeper version"))
        {
            let ended = server.child.try_wait()?;
            if ended.is_some() || Instant::now() > deadline {
                bail!(
                    "genuine ZooKeeper does not answer on {address} ({ended:?}): {}",
                    server.log()
                );
            }
            thread::sleep(Duration::from_millis(50));
        }
        Ok(server)
    }

    fn log(&self) -> String {
        std::fs::read_to_string(self.home.path().join("log")).unwrap_or_default()
    }

    /// Returns the address on which it listens.
    pub fn address(&self) -> SocketAddr {
        self.address
    }
}

impl Drop for Genuine {
    fn drop(&mut self) {
        if let Ok(Some(ended)) = self.child.try_wait() {
            eprintln!("genuine ZooKeeper has exited ({ended}); its log:\n{}", self.log());
        }
        // It has no data to lose, and may have exited by itself.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Sends a four-letter word and returns the answer.
///
/// Errors: no connection, or no end of the answer within 60 s.
pub fn four_letters(address: SocketAddr, word: &str) -> std::io::Result<String> {
    request(address, word, TIMEOUT)
}

fn request(address: SocketAddr, word: &str, timeout: Duration) -> std::io::Result<String> {
    let mut stream = TcpStream::connect_timeout(&address, timeout)?;
    stream.set_read_timeout(Some(timeout))?;
    stream.write_all(word.as_bytes())?;
    // ZooKeeper does not need this, but some servers read to the end before they answer.
    let _ = stream.shutdown(Shutdown::Write);
    let mut answer = String::new();
    stream.read_to_string(&mut answer)?;
    Ok(answer)
}
