//! The log of a simulated cluster: proposals, entries, and the work of the leader.

use bytes::Bytes;
use quorate_model::{Identity, Query, SessionId, Write, Zxid};
use quorate_tree::{
    Applied, Body, Caller, Command, Origin, RecipeCommand, SessionNews, Stamp, Subject as Asker,
};

use super::faults::describe;
use super::{Event, NODES, Phase, SWEEP_MS, TIMEOUT_MS, World};
use crate::oracle::{Rule, StateSummary};

impl<'a> World<'a> {
    // ---- the log

    pub(super) fn commit(&mut self, body: Body) {
        let stamp = Stamp {
            wall_ms: crate::WALL_MS + self.now,
            tick_ms: self.subject.tick_ms + self.now,
            seed: self.random.next(),
        };
        self.log.push((self.term, Command { stamp, body }));
        let upto = self.log.len();
        for node in 0..NODES {
            if self.nodes[node].up {
                let at = (self.now + self.random.below(6)).max(self.nodes[node].lags_until);
                self.at(at, Event::Apply { node, upto });
            }
        }
    }

    pub(super) fn catch_up(&mut self, node: usize, upto: usize) {
        if !self.nodes[node].up || self.nodes[node].lags_until > self.now {
            return;
        }
        while self.nodes[node].applied < upto && self.violation.is_none() {
            self.apply(node);
        }
    }

    pub(super) fn apply(&mut self, node: usize) {
        let at = self.nodes[node].applied;
        let first = at == self.digests.len();
        let zxid = Zxid(self.subject.index + at as u64 + 1);
        let (term, command) = &self.log[at];
        let applied = if first {
            self.nodes[node].state.apply(zxid, *term, command, &self.subject.meter)
        } else {
            self.nodes[node].state.apply(zxid, *term, command, &*self.subject.recipes)
        };
        self.nodes[node].applied += 1;

        let digest = self.nodes[node].state.digest();
        if first {
            self.digests.push(digest);
            self.check_entry(node, &applied);
        } else if self.digests[at] != digest {
            let what = format!(
                "node {node} has digest {digest} after entry {zxid}, another had {}",
                self.digests[at]
            );
            self.broken((Rule::Replicas, what));
        }

        self.deliver(node, &applied);
    }

    /// Checks an entry after the first node has applied it.
    pub(super) fn check_entry(&mut self, node: usize, applied: &Applied) {
        let at = self.digests.len() - 1;
        if self.trace.is_some() {
            let line = describe(&self.log[at].1, applied);
            self.add_trace(|| line);
        }

        let state = &self.nodes[node].state;
        let next_wake = state.next_wake();
        let summary = StateSummary { busy: next_wake.is_some_and(|due| due <= state.tick_ms()) };
        let checked = self.oracle.check_entry(&self.log[at].1, applied, &summary);

        let mut own = None;
        let view = self.nodes[node].state.view();
        if let Some(info) = view.instances().next().filter(|info| info.facts.faults > 0) {
            own = Some(format!("a hook failed: {:?}", info.facts.last_fault));
        }
        if own.is_none() && self.subject.has_invariant {
            let query = Query {
                instance: self.subject.instance.clone(),
                method: "invariant".into(),
                args: Bytes::from("{}"),
            };
            match view.run_query(&*self.subject.recipes, &Asker::default(), &query) {
                Ok(Ok(Ok(_))) => {}
                Ok(Ok(Err(failure))) => own = Some(format!("its `invariant` says {failure}")),
                Ok(Err(refusal)) => own = Some(format!("its `invariant` was refused: {refusal}")),
                Err(fault) => own = Some(fault.to_string()),
            }
        }

        for news in &applied.sessions {
            match news {
                SessionNews::Attached { session, generation, .. } => {
                    self.touched.insert(*session, (*generation, self.now));
                }
                SessionNews::Ended { session, .. } => drop(self.touched.remove(session)),
            }
        }

        if let Body::Wake = self.log[at].1.body {
            self.waking = false;
        }
        if let Some(due) = next_wake {
            self.wake_by(due.saturating_sub(self.subject.tick_ms).max(self.now + 1));
        }

        if let Err(broken) = checked {
            self.broken(broken);
        }
        if let Some(what) = own {
            self.broken((Rule::Own, what));
        }
    }

    pub(super) fn wake_by(&mut self, at: u64) {
        if at < self.wake_at || self.wake_at <= self.now {
            self.wake_at = at;
            self.at(at, Event::Wake);
        }
    }

    pub(super) fn wake(&mut self) {
        if self.wake_at > self.now {
            return;
        }
        self.wake_at = u64::MAX;
        let latest = self.latest();
        let Some(due) = self.nodes[latest].state.next_wake() else { return };
        let due = due.saturating_sub(self.subject.tick_ms);
        if due > self.now {
            self.wake_by(due);
        } else if self.has_leader && !self.waking {
            self.waking = true;
            self.commit(Body::Wake);
        }
    }

    pub(super) fn elected(&mut self) {
        self.term += 1;
        self.has_leader = true;
        self.waking = false;
        self.add_trace(|| "a new leader".into());
        // A new leader restarts the timeout of every session.
        let now = self.now;
        self.touched.values_mut().for_each(|touched| touched.1 = now);
        for conn in 0..self.conns.len() {
            self.propose_again(conn);
        }
        self.wake_by(self.now + 1);
    }

    pub(super) fn propose_again(&mut self, conn: usize) {
        let Some((session, generation)) =
            self.conns[conn].session.filter(|_| self.conns[conn].at_server)
        else {
            return;
        };
        let acked = self.conns[conn].acked;
        let pending_writes: Vec<_> = self.conns[conn]
            .pending_writes
            .iter()
            .map(|(seq, _, write)| (*seq, write.clone()))
            .collect();
        for (seq, write) in pending_writes {
            self.propose_write(conn, (session, generation), seq, acked, write);
        }
    }

    pub(super) fn propose_write(
        &mut self,
        conn: usize,
        (session, generation): (SessionId, u32),
        seq: u64,
        acked: u64,
        write: Write,
    ) {
        let caller = Caller {
            session,
            generation,
            seq,
            acked,
            identities: [Identity::new("ip", "127.0.0.1")].into(),
        };
        self.propose(conn, Body::Write { caller, write });
    }

    pub(super) fn propose(&mut self, conn: usize, body: Body) {
        if !self.has_leader {
            return;
        }
        let at = (self.now + self.random.between(1, 6)).max(self.conns[conn].log_at);
        self.conns[conn].log_at = at;
        self.at(at, Event::Propose { term: self.term, body: Box::new(body) });
    }

    pub(super) fn sweep(&mut self) {
        if self.has_leader {
            let over: Vec<(SessionId, u32)> = self
                .touched
                .iter()
                .filter(|(_, (_, touched))| self.now > touched + u64::from(TIMEOUT_MS))
                .map(|(session, (generation, _))| (*session, *generation))
                .collect();
            if !over.is_empty() {
                self.commit(Body::Expire { term: self.term, sessions: over });
            }
        }

        if self.subject.plans() && self.has_leader && self.random.once_in(2) {
            self.plan();
        }

        // Proposes writes again whose proposal was lost, because they would never get an answer.
        if self.random.once_in(4) {
            for conn in 0..self.conns.len() {
                self.propose_again(conn);
            }
        }

        self.advance_phase();
        if self.phase != Phase::Over {
            self.at(self.now + SWEEP_MS, Event::Sweep);
        }
    }

    /// Makes a plan like the leader does: from a state that may be outdated, and with a delay.
    pub(super) fn plan(&mut self) {
        let node = self.random.below(NODES as u64) as usize;
        let view = self.nodes[node].state.view();
        for (instance, group, _) in view.planning_requests() {
            let args = serde_json::json!({ "group": group }).to_string().into();
            let plan = match view.plan(&*self.subject.recipes, &instance, args) {
                Ok(Ok(plan)) => plan,
                Ok(Err(failure)) => {
                    return self.broken((Rule::Own, format!("it does not plan: {failure}")));
                }
                Err(fault) => return self.broken((Rule::Own, fault.to_string())),
            };

            // A plan is a list of pieces, each after its length. Each piece is one proposal.
            let mut rest = plan;
            let at = self.now + self.random.between(1, 300);
            while let Some(length) =
                rest.get(..4).and_then(|four| four.try_into().ok()).map(u32::from_le_bytes)
            {
                let piece = rest.split_to(4 + length as usize).slice(4..);
                let order = RecipeCommand::Propose { instance: instance.clone(), args: piece };
                let body = Box::new(Body::Recipe { order, origin: Origin::default() });
                self.at(at, Event::Propose { term: self.term, body });
            }
        }
    }
}
