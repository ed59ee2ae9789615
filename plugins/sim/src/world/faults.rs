//! The faults in a simulated cluster.

use quorate_model::{Reply, Write};
use quorate_tree::{Applied, Body, Command, SessionNews, State, Verdict, snapshot};

use super::{Event, NODES, Phase, TIMEOUT_MS, World};
use crate::oracle::Rule;

impl<'a> World<'a> {
    // ---- faults

    pub(super) fn fault(&mut self) {
        if self.phase != Phase::Active {
            return;
        }

        let faults = self.scenario.faults;
        let client = self.random.below(self.clients.len() as u64) as usize;
        let node = self.random.below(NODES as u64) as usize;
        match self.random.below(12) {
            0..=2 if faults.connections => {
                self.cut(client);
                let now = self.now;
                if let Some(machine) = &mut self.clients[client].machine {
                    machine.disconnected(now, "cut");
                }
                self.drive(client);
            }
            3..=4 if faults.clients => {
                let back = self.random.between(10, 2_000);
                if self.clients[client].machine.is_some() {
                    self.kill_client(client, back);
                }
            }
            5 if faults.pauses => {
                let until = self.now + self.random.below(u64::from(TIMEOUT_MS) * 2);
                self.clients[client].paused_until = until;
            }
            6..=7 if faults.leaders && self.has_leader => {
                self.add_trace(|| "the leader steps down".into());
                self.has_leader = false;
                let at = self.now + self.random.between(20, 1_000);
                self.at(at, Event::Elected);
            }
            8 if faults.nodes && self.nodes.iter().all(|node| node.up) => {
                self.add_trace(|| format!("node {node} is killed"));
                self.nodes[node].up = false;
                for conn in 0..self.conns.len() {
                    if self.conns[conn].node == node && self.conns[conn].at_server {
                        self.conns[conn].at_server = false;
                        let client = self.conns[conn].client;
                        if self.clients[client].conn == Some(conn) {
                            self.conns[conn].at_client = false;
                            self.clients[client].conn = None;
                            let now = self.now;
                            if let Some(machine) = &mut self.clients[client].machine {
                                machine.disconnected(now, "reset");
                            }
                            self.drive(client);
                        }
                    }
                }

                let at = self.now + self.random.between(10, 2_000);
                self.at(at, Event::NodeUp(node));
            }
            9 if faults.lags => {
                let until = self.now + self.random.below(1_500);
                self.nodes[node].lags_until = until;
                self.at(until, Event::Apply { node, upto: self.log.len() });
            }
            10 if faults.nodes => {
                self.nodes[node].saved = (self.nodes[node].state.clone(), self.nodes[node].applied)
            }
            11 if faults.snapshots && self.random.once_in(4) => self.reload(node),
            _ => {}
        }

        let at = self.now + self.random.between(20, 600);
        self.at(at, Event::Fault);
    }

    /// Writes a state to a snapshot, and reads it again.
    pub(super) fn snapshot_round_trip(&mut self, state: &State) -> Option<State> {
        let mut bytes = Vec::new();
        if let Err(error) = snapshot::write(state, b"", &mut bytes, &mut |_| {}) {
            self.broken((Rule::Replicas, format!("no snapshot: {error}")));
            return None;
        }
        match snapshot::read(&mut bytes.as_slice()) {
            Ok((read, _, _)) => Some(read),
            Err(error) => {
                self.broken((Rule::Replicas, format!("a snapshot can't be read back: {error}")));
                None
            }
        }
    }

    pub(super) fn reload(&mut self, node: usize) {
        if !self.nodes[node].up {
            return;
        }
        self.add_trace(|| format!("node {node} loads its snapshot"));
        let state = self.nodes[node].state.clone();
        if let Some(read) = self.snapshot_round_trip(&state) {
            if let Err(wrong) = read.invariants() {
                self.broken((Rule::Replicas, wrong));
            }
            self.nodes[node].state = read;
        }
    }

    /// Restarts a node: with its stored state and the log since then, or with a snapshot of the
    /// other node.
    pub(super) fn restart(&mut self, node: usize) {
        let other = (node + 1) % NODES;
        let jump = self.scenario.faults.snapshots && self.random.once_in(3) && self.nodes[other].up;
        self.add_trace(|| {
            format!(
                "node {node} restarts {}",
                if jump { "from a snapshot of another node" } else { "from its own log" }
            )
        });

        let (state, applied) = if jump {
            (self.nodes[other].state.clone(), self.nodes[other].applied)
        } else {
            self.nodes[node].saved.clone()
        };
        let state = if jump { self.snapshot_round_trip(&state) } else { Some(state) };
        let Some(state) = state else { return };

        let this = &mut self.nodes[node];
        this.saved = (state.clone(), applied);
        (this.state, this.applied) = (state, applied);
        this.up = true;
        this.lags_until = 0;
        self.at(self.now, Event::Apply { node, upto: self.log.len() });
    }
}

/// Describes an entry as text.
pub(super) fn describe(command: &Command, applied: &Applied) -> String {
    let answer = |answer: &quorate_model::CallAnswer| match answer {
        Ok(reply) => String::from_utf8_lossy(reply).into_owned(),
        Err(failure) => failure.to_string(),
    };

    let mut line = format!("entry {}: ", applied.zxid);
    line += &match &command.body {
        Body::Write { caller, write } => {
            let what = match write {
                Write::Call(call) => {
                    format!("{} {}", call.method, String::from_utf8_lossy(&call.args))
                }
                Write::Cancel { seq } => format!("withdraws call {seq}"),
                Write::CloseSession => "closes".into(),
                Write::Acknowledge(_) => "acknowledges".into(),
                _ => "an empty write".into(),
            };
            let result = match &applied.reply {
                Some((_, _, Verdict::Answered { result: Ok(reply), .. })) => match reply {
                    Reply::Called(called) => answer(called),
                    Reply::Parked => "waits".into(),
                    Reply::Cancelled { answer: None } => "withdrawn".into(),
                    Reply::Cancelled { answer: Some(_) } => "answered before".into(),
                    _ => "done".into(),
                },
                Some((_, _, Verdict::Answered { result: Err(refusal), .. })) => refusal.to_string(),
                Some((_, _, Verdict::Ignored(code))) => format!("ignored: {code}"),
                None => String::new(),
            };
            format!("session {}, call {}: {what} -> {result}", caller.session, caller.seq)
        }
        Body::Open(_) => "opens a session".into(),
        Body::Attach(list) => {
            let ids: Vec<String> = list.iter().map(|attach| attach.session.to_string()).collect();
            format!("attaches session {}", ids.join(", "))
        }
        Body::Expire { sessions, .. } => {
            let ids: Vec<String> =
                sessions.iter().map(|(session, _)| session.to_string()).collect();
            format!("the time of session {} is over", ids.join(", "))
        }
        Body::Wake => "what is due".into(),
        _ => "another entry".into(),
    };

    for (session, seq, _, result) in &applied.completions {
        line += &format!("; session {session}, call {seq} -> {}", answer(result));
    }
    for news in &applied.sessions {
        if let SessionNews::Ended { session, .. } = news {
            line += &format!("; session {session} has ended");
        }
    }
    line
}
