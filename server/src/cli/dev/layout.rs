//! [`Layout`]: the ports of a `dev` cluster's nodes, and the file in which they are saved.
//!
//! Not here: the processes of the nodes (`../dev.rs`).

use std::{
    fs, io,
    net::TcpListener,
    path::{Path, PathBuf},
};

use quorate_cli::{
    Globals,
    exit::{Failure, Outcome},
};
use quorate_seam::free_ports;
use serde::{Deserialize, Serialize};

use super::Args;
use crate::cli::ports;

/// The ports of node 1 for clients, peers, HTTP and ZooKeeper's clients. Each further node uses the
/// next higher ones.
const FIRST_PORTS: [u16; 4] = [2281, 2381, 9181, 2181];

/// The port of node 1 for etcd's clients.
const FIRST_ETCD_PORT: u16 = 2379;

/// The distance to that of the next node. With 1, node 3 would get the peer port of node 1.
const ETCD_PORT_STEP: u16 = 100;

/// Saved beside the data, because the nodes know each other by these addresses.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Layout {
    pub(super) initialised: bool,
    /// For each node the ports for clients, peers, HTTP and ZooKeeper's clients.
    pub(super) ports: Vec<[u16; 4]>,
    /// For each node the port for etcd's clients. Older releases have saved none.
    #[serde(default)]
    pub(super) etcd_ports: Vec<u16>,
}

pub(super) fn layout_file(dir: &Path) -> PathBuf {
    dir.join("dev.json")
}

/// Returns the layout of the existing data, or a new one on free ports.
pub(super) fn load_or_create_layout(globals: &Globals, args: &Args, dir: &Path) -> Outcome<Layout> {
    let file = layout_file(dir);
    let mut layout = match fs::read(&file) {
        Ok(text) => {
            let layout: Layout = serde_json::from_slice(&text).map_err(|error| {
                Failure::usage(format!(
                    "{}: {error}; name another folder with --data",
                    file.display()
                ))
            })?;
            let nodes = layout.ports.len();
            if args.nodes.is_some_and(|requested| usize::from(requested) != nodes) {
                let text = format!(
                    "{} holds a cluster of {nodes} nodes; leave --nodes out, or name another \
                     folder",
                    dir.display()
                );
                return Err(Failure::usage(text));
            }
            if args.random_ports && has_default_ports(&layout) {
                globals.output().remark(
                    "The nodes know each other by their ports, so those of the data are used \
                     again.",
                );
            }
            layout
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            let nodes = args.nodes.unwrap_or(3);
            let ports = if args.random_ports { random_ports(nodes)? } else { default_ports(nodes) };
            Layout { initialised: false, ports, etcd_ports: Vec::new() }
        }
        Err(error) => return Err(Failure::usage(format!("{}: {error}", file.display()))),
    };

    // A port that is taken gets a better message here than in the log of a node.
    for &port in layout.ports.iter().flatten() {
        if let Err(error) = TcpListener::bind(("127.0.0.1", port)) {
            let in_use = error.kind() == io::ErrorKind::AddrInUse;
            let by = ports::used_by_suffix(port);
            let by = if by.is_empty() { " by another program" } else { &by };
            let what =
                if in_use { format!("is taken{by}") } else { format!("cannot be used: {error}") };
            if !layout.initialised && file.exists() {
                // The cluster was never started on these ports, so the next attempt may use others.
                fs::remove_file(&file)?;
            }
            let advice = if layout.initialised {
                "these data belong to it; end that program, or name another folder with --data"
            } else {
                "end that program, or add --random-ports"
            };
            return Err(Failure::usage(format!("port {port} {what}; {advice}")));
        }
    }

    layout.etcd_ports = etcd_ports(globals, &layout)?;
    save(dir, &layout)?;
    Ok(layout)
}

/// Returns the ports for etcd's clients. Nodes don't know each other by them, so they give way to
/// other programs, such as an etcd on the same machine.
fn etcd_ports(globals: &Globals, layout: &Layout) -> Outcome<Vec<u16>> {
    let nodes = layout.ports.len();
    let preferred: Vec<u16> = if has_default_ports(layout) {
        (0..).take(nodes).map(|node: u16| FIRST_ETCD_PORT + ETCD_PORT_STEP * node).collect()
    } else {
        layout.etcd_ports.clone()
    };

    match preferred.iter().find(|port| TcpListener::bind(("127.0.0.1", **port)).is_err()) {
        None if preferred.len() == nodes => return Ok(preferred),
        None => {}
        Some(port) => {
            globals
                .output()
                .remark(&format!("Port {port} is taken, so etcd's clients get others."));
        }
    }
    Ok(free_ports(nodes)?)
}

fn has_default_ports(layout: &Layout) -> bool {
    u16::try_from(layout.ports.len()).is_ok_and(|nodes| layout.ports == default_ports(nodes))
}

pub(super) fn save(dir: &Path, layout: &Layout) -> Outcome {
    let text = serde_json::to_vec(layout).expect("numbers are always serializable");
    let fresh = dir.join("dev.json.new");
    fs::write(&fresh, text).and_then(|()| fs::rename(&fresh, layout_file(dir))).map_err(|error| {
        Failure::usage(format!("data directory {} cannot be written: {error}", dir.display()))
    })
}

fn default_ports(nodes: u16) -> Vec<[u16; 4]> {
    (0..nodes).map(|node| FIRST_PORTS.map(|first| first + node)).collect()
}

fn random_ports(nodes: u16) -> Outcome<Vec<[u16; 4]>> {
    let ports = free_ports(usize::from(nodes) * 4)?;
    Ok(ports.as_chunks().0.to_vec())
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_cli::exit::Exit;

    fn globals() -> Globals {
        use clap::Parser;
        crate::cli::Cli::try_parse_from(["quorate", "version", "--quiet"])
            .expect("well-formed")
            .globals
    }

    fn args(nodes: Option<u16>, random_ports: bool) -> Args {
        Args { nodes, data: None, random_ports, commands: false, demo: false }
    }

    #[test]
    fn the_layout_is_kept_with_the_data() {
        let dir = tempfile::tempdir().expect("a folder");
        let first = load_or_create_layout(&globals(), &args(Some(3), true), dir.path())
            .expect("free ports");
        let mut ports: Vec<u16> = first.ports.iter().flatten().copied().collect();
        ports.sort_unstable();
        ports.dedup();
        assert_eq!(ports.len(), 12, "all ports differ");
        assert_eq!(
            load_or_create_layout(&globals(), &args(None, false), dir.path()).expect("the same"),
            first
        );
        assert_eq!(
            load_or_create_layout(&globals(), &args(Some(1), true), dir.path())
                .expect_err("another")
                .exit,
            Exit::Usage
        );
    }

    #[test]
    fn the_port_for_etcd_gives_way_to_another_program() {
        let dir = tempfile::tempdir().expect("a folder");
        let load = || load_or_create_layout(&globals(), &args(Some(1), true), dir.path());
        let first = load().expect("free ports");

        let _occupied = TcpListener::bind(("127.0.0.1", first.etcd_ports[0])).expect("a free port");
        let second = load().expect("another port");
        assert_eq!(second.ports, first.ports);
        assert_ne!(second.etcd_ports, first.etcd_ports);
    }

    #[test]
    fn a_taken_port_is_named_with_the_next_step() {
        let dir = tempfile::tempdir().expect("a folder");
        let occupied = TcpListener::bind(("127.0.0.1", 0)).expect("a port");
        let port = occupied.local_addr().expect("bound").port();
        let layout = Layout { initialised: false, ports: vec![[port; 4]], etcd_ports: vec![port] };
        save(dir.path(), &layout).expect("written");
        let failure =
            load_or_create_layout(&globals(), &args(None, false), dir.path()).expect_err("taken");
        assert_eq!(failure.exit, Exit::Usage);
        assert!(
            failure
                .text
                .contains(&format!("port {port} is taken by process {}", std::process::id()))
                && failure.text.contains("--random-ports"),
            "{failure}"
        );
        assert!(!layout_file(dir.path()).exists(), "the next try may take other ports");
    }
}
