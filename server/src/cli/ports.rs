//! [`holder`]: finds the process that uses a TCP port of this machine, with the help of /proc.
//!
//! This is only used to improve error messages. It can't find sockets of other users' processes.
//! Not here: systems without /proc.

use std::{fs, path::Path};

/// Returns the id and the command of the process that listens on a port. The command is cut at 80
/// characters.
pub(super) fn holder(port: u16) -> Option<(u32, String)> {
    let inodes: Vec<String> = ["/proc/net/tcp", "/proc/net/tcp6"]
        .iter()
        .filter_map(|table| fs::read_to_string(table).ok())
        .flat_map(|table| table.lines().filter_map(|line| listener(line, port)).collect::<Vec<_>>())
        .collect();
    let sockets: Vec<String> = inodes.iter().map(|inode| format!("socket:[{inode}]")).collect();
    let processes = fs::read_dir("/proc").ok()?.flatten();
    processes.into_iter().find_map(|entry| {
        let pid: u32 = entry.file_name().to_str()?.parse().ok()?;
        let has_socket = fs::read_dir(entry.path().join("fd")).ok()?.flatten().any(|fd| {
            fs::read_link(fd.path())
                .is_ok_and(|to| sockets.iter().any(|socket| to == Path::new(socket.as_str())))
        });
        has_socket.then(|| (pid, command(pid)))
    })
}

/// Returns the end of a sentence about a port in use: ` by process 17 (nginx -g daemon)`, or
/// nothing.
pub(super) fn used_by_suffix(port: u16) -> String {
    holder(port).map_or_else(String::new, |(pid, command)| format!(" by process {pid} ({command})"))
}

/// Adds the process that uses the port to an error about an address.
pub(super) fn with_holder(text: String, address: &str) -> String {
    let port = address.rsplit_once(':').and_then(|(_, port)| port.parse().ok());
    match port.map_or_else(String::new, used_by_suffix) {
        by if by.is_empty() => text,
        by => format!("{text}; it is taken{by}"),
    }
}

/// Returns the inode of the socket if a line of /proc/net/tcp is a listener on the port.
fn listener(line: &str, port: u16) -> Option<String> {
    /// `TCP_LISTEN` of the kernel's include/net/tcp_states.h.
    const LISTEN: &str = "0A";
    let fields: Vec<&str> = line.split_whitespace().collect();
    let local = fields.get(1)?.rsplit_once(':')?.1;
    (*fields.get(3)? == LISTEN && u16::from_str_radix(local, 16) == Ok(port))
        .then(|| fields.get(9).copied())?
        .map(Into::into)
}

fn command(pid: u32) -> String {
    let bytes = fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
    let arguments: Vec<String> = bytes
        .split(|&byte| byte == 0)
        .filter(|argument| !argument.is_empty())
        .map(|w| String::from_utf8_lossy(w).into())
        .collect();
    let text: String = arguments.join(" ").chars().filter(|c| !c.is_control()).collect();
    if text.chars().count() <= 80 {
        text
    } else {
        text.chars().take(77).chain("...".chars()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_listener_is_found_by_its_port() {
        let socket = std::net::TcpListener::bind(("127.0.0.1", 0)).expect("a port");
        let port = socket.local_addr().expect("bound").port();
        let (pid, command) = holder(port).expect("this very process");
        assert_eq!(pid, std::process::id());
        assert!(!command.is_empty() && used_by_suffix(port).contains(&pid.to_string()));
        drop(socket);
        assert_eq!(holder(port), None);
        assert_eq!(with_holder("x".into(), "no address"), "x");
    }
}
