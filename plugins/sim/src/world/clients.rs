//! The clients of a simulated cluster: the real session code, and a simulated application.

use std::collections::VecDeque;

use bytes::Bytes;
use quorate_client::{
    State as ClientState,
    machine::{ConnectionAction, Machine, Report},
};
use quorate_model::{Call, Retry, Zxid};
use serde_json::Value;

use super::{CALLS_MAX, Conn, Event, NODES, Next, OpenCall, Phase, TIMEOUT_MS, World};
use crate::{
    oracle::Rule,
    plan::{Variables, fill},
};

impl<'a> World<'a> {
    // ---- clients

    pub(super) fn revive(&mut self, client: usize) {
        let seed = self.random.next();
        let hosts = (1..=NODES).map(|node| format!("node-{node}:1")).collect();
        let machine = Machine::new(hosts, TIMEOUT_MS, seed, self.now);
        self.clients[client].machine = Some(machine);
        self.drive(client);
    }

    /// Kills the client's process. Another one is started after `back_after` ms.
    pub(super) fn kill_client(&mut self, client: usize, back_after: u64) {
        self.add_trace(|| format!("client {client} is killed"));
        self.cut(client);
        let dying = &mut self.clients[client];
        dying.machine = None;
        dying.session = None;
        dying.open_calls.clear();
        dying.next.clear();
        self.at(self.now + back_after, Event::ClientUp(client));
    }

    /// Interrupts the client's connection. Frames that are in flight may still arrive.
    pub(super) fn cut(&mut self, client: usize) {
        let Some(conn) = self.clients[client].conn.take() else { return };
        self.conns[conn].at_client = false;
        if self.random.once_in(2) {
            self.conns[conn].at_server = false;
        }
    }

    pub(super) fn drive(&mut self, client: usize) {
        if self.clients[client].machine.is_none() {
            return;
        }
        if self.clients[client].paused_until > self.now {
            let until = self.clients[client].paused_until;
            return self.wake_client(client, until);
        }

        loop {
            let now = self.now;
            let Some(machine) = &mut self.clients[client].machine else { return };
            machine.tick(now);

            let mut idle = true;
            while let Some(action) =
                self.clients[client].machine.as_mut().and_then(Machine::next_action)
            {
                idle = false;
                self.perform(client, action);
            }
            while let Some(report) =
                self.clients[client].machine.as_mut().and_then(Machine::next_report)
            {
                idle = false;
                self.handle_report(client, report);
            }

            let Some(machine) = &mut self.clients[client].machine else { return };
            if let Some(session) = machine.session() {
                self.clients[client].session = Some(session);
            }

            idle &= !self.work(client);
            while let Some(frame) =
                self.clients[client].machine.as_mut().and_then(|machine| machine.frame(now))
            {
                idle = false;
                let Some(conn) = self.clients[client].conn else { break };
                let at = (now + self.random.between(1, 8)).max(self.conns[conn].up_at);
                self.conns[conn].up_at = at;
                self.number += 1;
                self.events
                    .insert((at, self.number), Event::ToServer { conn, frame: Box::new(frame) });
            }

            if idle {
                break;
            }
        }

        // The client wakes up for whatever is due first.
        let this = &self.clients[client];
        let Some(machine) = &this.machine else { return };
        let follow = this.next.iter().map(|next| next.at).min().unwrap_or(u64::MAX);
        let withdraw = this
            .open_calls
            .values()
            .filter(|open_call| !open_call.withdrawn)
            .filter_map(|open_call| open_call.withdraw_at)
            .min();
        let begin = if self.phase == Phase::Active && self.steps_left > 0 {
            this.begin_at
        } else {
            u64::MAX
        };
        let next =
            machine.wake_at(self.now).min(follow).min(withdraw.unwrap_or(u64::MAX)).min(begin);
        if next != u64::MAX {
            self.wake_client(client, next.max(self.now + 1));
        }
    }

    pub(super) fn wake_client(&mut self, client: usize, at: u64) {
        if at < self.clients[client].wakes_at {
            self.clients[client].wakes_at = at;
            self.at(at, Event::Client(client));
        }
    }

    pub(super) fn perform(&mut self, client: usize, action: ConnectionAction) {
        match action {
            ConnectionAction::Connect(host) => {
                let node = usize::from(host.starts_with("node-2"));
                let conn = self.conns.len();
                self.conns.push(Conn {
                    client,
                    node,
                    at_client: true,
                    at_server: false,
                    session: None,
                    pending_writes: VecDeque::new(),
                    acked: 0,
                    up_at: 0,
                    down_at: 0,
                    log_at: 0,
                });

                self.clients[client].conn = Some(conn);
                let at = self.now + self.random.between(1, 10);
                self.at(at, Event::Dialled { conn, up: true });
            }
            ConnectionAction::Disconnect => self.cut(client),
        }
    }

    pub(super) fn handle_report(&mut self, client: usize, report: Report) {
        match report {
            Report::State(ClientState::Lost | ClientState::Closed) => {
                self.clients[client].next.clear();
                self.clients[client].session = None;
            }
            Report::State(_) | Report::Notice(_) => {}
            Report::Closed => {
                self.clients[client].closed = true;
            }
            Report::Answered { call, result } => {
                let Some(open_call) = self.clients[client].open_calls.remove(&call) else {
                    return self.broken((
                        Rule::Told,
                        format!("client {client} got two results of call {call}"),
                    ));
                };
                match result {
                    Ok((zxid, reply)) => self.answered(client, open_call, zxid, &reply),
                    // The client may hold something without knowing it. So it restarts, like a real
                    // program should.
                    Err(error)
                        if error.retry() == Retry::Unknown
                            && self.clients[client].session.is_some() =>
                    {
                        self.kill_client(client, 100);
                    }
                    Err(_) => self.failed(client, open_call),
                }
            }
        }
    }

    /// Handles the final failure of a call. If it followed another call, the plan may name an
    /// action for this case.
    pub(super) fn failed(&mut self, client: usize, open_call: OpenCall) {
        let plan = &self.subject.plan;
        let otherwise = &plan.actions[open_call.action].otherwise;
        if let Some((args, reply)) = open_call
            .after
            .filter(|_| !otherwise.is_empty() && self.clients[client].session.is_some())
        {
            let actions = otherwise.iter().filter_map(|name| plan.action(name)).collect();
            self.clients[client].next.push(Next {
                actions,
                args,
                reply,
                at: self.now + self.random.below(200),
            });
        }
    }

    pub(super) fn answered(
        &mut self,
        client: usize,
        open_call: OpenCall,
        zxid: Zxid,
        reply: &Bytes,
    ) {
        if let Some(session) = self.clients[client].session
            && let Err(broken) = self.oracle.answer_delivered(session, zxid, &Ok(reply.clone()))
        {
            return self.broken(broken);
        }

        let plan = &self.subject.plan;
        let action = &plan.actions[open_call.action];
        let reply: Value = serde_json::from_slice(reply).unwrap_or(Value::Null);
        let is_granted = action.grant.as_ref().is_none_or(|grant| {
            let variables = Variables { args: &open_call.args, reply: &reply };
            !variables.value(&grant.keys).is_null()
        });
        if action.then.is_empty() || !is_granted {
            return;
        }

        let (args, reply) = open_call.after.unwrap_or((open_call.args, reply));
        let actions = action.then.iter().filter_map(|name| plan.action(name)).collect();
        let hold = if self.phase == Phase::Active {
            self.random.below(1_500)
        } else {
            self.random.below(50)
        };
        self.clients[client].next.push(Next { actions, args, reply, at: self.now + hold });
    }

    /// Makes the calls that are due. Returns whether there were any.
    pub(super) fn work(&mut self, client: usize) -> bool {
        if self.clients[client].closing {
            return false;
        }

        let mut any = false;
        let now = self.now;
        if let Some(at) = self.clients[client].next.iter().position(|next| next.at <= now) {
            let Next { actions, args, reply, .. } = self.clients[client].next.remove(at);
            let action = actions[self.random.below(actions.len() as u64) as usize];
            self.call(client, action, Some((args, reply)));
            any = true;
        }

        let this = &self.clients[client];
        if self.phase == Phase::Active
            && self.steps_left > 0
            && this.begin_at <= now
            && this.session.is_some()
        {
            if this.open_calls.len() < CALLS_MAX {
                let action = self.subject.plan.random_action(&mut self.random);
                self.steps_left -= 1;
                self.call(client, action, None);
                any = true;
            }
            self.clients[client].begin_at = now + self.random.between(1, 800);
        }

        // Once the active part is over, calls that could wait forever are withdrawn too.
        let all = self.phase > Phase::Active;
        let withdraw: Vec<u64> = self.clients[client]
            .open_calls
            .iter()
            .filter(|(_, open_call)| {
                !open_call.withdrawn
                    && (open_call.withdraw_at.is_some_and(|at| at <= now)
                        || all
                            && self.subject.plan.actions[open_call.action].endless
                            && self.phase_since + 5_000 < now)
            })
            .map(|(call, _)| *call)
            .collect();

        for call in withdraw {
            any = true;
            if let Some(open_call) = self.clients[client].open_calls.get_mut(&call) {
                open_call.withdrawn = true;
            }
            if let Some(machine) = &mut self.clients[client].machine {
                machine.withdraw(call);
            }
        }
        any
    }

    pub(super) fn call(&mut self, client: usize, index: usize, after: Option<(Value, Value)>) {
        let action = &self.subject.plan.actions[index];
        let null = Value::Null;
        let variables = match &after {
            Some((args, reply)) => Variables { args, reply },
            None => Variables { args: &null, reply: &null },
        };
        let args = fill(
            &action.args,
            &self.subject.plan.keys,
            &variables,
            &mut self.fresh,
            &mut self.random,
        );

        let withdraws = action.cancel
            && self.scenario.faults.cancels
            && self.phase == Phase::Active
            && self.random.once_in(4);
        let withdraw_at = withdraws.then(|| self.now + self.random.below(1_000));

        self.calls += 1;
        let call = Call {
            instance: self.subject.instance.clone(),
            method: action.method.clone(),
            args: args.to_string().into(),
            ..Call::default()
        };
        let number = self.calls;
        let open_call = OpenCall { action: index, args, after, withdraw_at, withdrawn: false };
        self.clients[client].open_calls.insert(number, open_call);
        if let Some(machine) = &mut self.clients[client].machine {
            machine.call(number, call, u64::MAX);
        }
    }
}
