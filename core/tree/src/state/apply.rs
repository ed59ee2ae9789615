//! [`State::apply`]: the only entry point for writes.
//!
//! Deterministic: the same state and entry give the same state, answers and changes on every node,
//! in every run. Total: every command that decodes can be applied; a refusal is a result and counts
//! as applied. If something impossible happens (an entry out of order), it panics and the node
//! stops, because it could only guess how to continue.
//!
//! Step 8 of a write in ARCHITECTURE.md. Not here: clocks, logging, I/O, and the delivery of the
//! results (`applied.rs` defines them, the server delivers them).

use std::sync::Arc;

use quorate_model::{Code, Failure, Identity, Refusal, Reply, SessionId, Write, Zxid, limits};

use crate::{
    recipes::port::Recipes,
    state::{
        FEATURE_LEVEL_BOUNDED_HOOKS, FEATURE_LEVEL_GRANTS, FEATURE_LEVEL_SIGNED_RECIPES, Meta,
        State, calls::ApplyContext,
    },
    types::{
        access::AccessOrder,
        applied::{Applied, OriginReply, SessionNews, Verdict},
        command::{Attach, Body, Caller, Command, OpenSession, Origin},
        recipe::CloseReason,
    },
    znodes::{
        access::Rights,
        edit::{Context, Edit},
        session::{Admission, Session},
    },
};

impl State {
    /// Applies one entry.
    ///
    /// Before: `zxid` is greater than the last one (asserted); `term` is that of the entry.
    ///
    /// After: `last_zxid` is `zxid`; `wall_ms` and `tick_ms` are at least the stamp's;
    /// `invariants()` hold.
    ///
    /// Errors: none; refusals are in the result.
    pub fn apply(
        &mut self,
        zxid: Zxid,
        term: u64,
        command: &Command,
        recipes: &dyn Recipes,
    ) -> Applied {
        self.advance(zxid);
        self.meta.wall_ms = self.meta.wall_ms.max(command.stamp.wall_ms);
        self.meta.tick_ms = self.meta.tick_ms.max(command.stamp.tick_ms);

        let mut applied = Applied { zxid, ..Applied::default() };
        let mut context = ApplyContext::new(recipes, command.stamp.seed);
        match &command.body {
            Body::Write { caller, write } => {
                let verdict = self.write(caller, write, &mut context, &mut applied);
                applied.reply = Some((caller.session, caller.seq, verdict));
            }
            Body::Open(open) => self.open(open, &mut applied),
            Body::Attach(list) => list.iter().for_each(|attach| self.attach(attach, &mut applied)),
            // Void if the expiry was decided in another term (rules.md 15).
            Body::Expire { term: decided, .. } if *decided != term => {}
            Body::Expire { sessions, .. } => self.expire(sessions, &mut context, &mut applied),
            Body::Kill { session, origin } => {
                let reply = match self.sessions.get(*session) {
                    Some(_) => OriginReply::Done,
                    None => OriginReply::Refused(Code::SessionExpired),
                };
                self.end(&[*session], CloseReason::Expired, &mut context, &mut applied);
                answer(&mut applied, *origin, reply);
            }
            Body::Reap(paths) => self.edit_as_server(&mut context, |edit| {
                paths.iter().for_each(|path| edit.reap(path));
            }),
            Body::Tick => {}
            Body::SetFeature { level, origin } => {
                let reply = self.raise_feature_level(*level, &mut context);
                answer(&mut applied, *origin, reply);
            }
            Body::Init { cluster, zxid_base } => {
                // A cluster is initialised once; a repetition changes nothing.
                if self.meta.cluster.is_none() {
                    self.meta.cluster = Some(*cluster);
                    self.meta.zxid_base = self.meta.zxid_base.max(*zxid_base);
                }
            }
            Body::Wake => {
                applied.keys = self.free_keys();
                self.wake(&mut context, &mut applied);
            }
            Body::Recipe { order, origin } => {
                let reply = match self.apply_recipe_command(order, &mut context, &mut applied) {
                    Ok(()) => OriginReply::Done,
                    Err(failure) => OriginReply::Failed(failure),
                };
                answer(&mut applied, *origin, reply);
            }
            Body::Config { servers, origin } => {
                // Refused below the feature level that introduced it, the same on all nodes
                // (rules.md 5). No older log contains it.
                let reply = if self.meta.feature_level >= FEATURE_LEVEL_SIGNED_RECIPES {
                    self.edit_as_server(&mut context, |edit| edit.configure(servers));
                    OriginReply::Done
                } else {
                    OriginReply::Refused(Code::Unimplemented)
                };
                answer(&mut applied, *origin, reply);
            }
            Body::Access { order, by, origin } => {
                let reply = match self.change_access(order, by) {
                    Ok(()) => OriginReply::Done,
                    Err(failure) => OriginReply::Failed(failure),
                };
                applied.access_changed = reply == OriginReply::Done;
                answer(&mut applied, *origin, reply);
            }
            Body::Keys { space, command } => {
                applied.keys = Some(self.apply_to_keys(*space, command, term));
            }
        }

        applied.fuel = context.used_fuel();
        applied.changes.reserve_exact(context.changes.len());
        for (change, term) in context.changes {
            self.history.push(change.clone(), term);
            applied.changes.push(change);
        }
        applied
    }

    /// Ends those of these sessions that still have the generation in which they timed out.
    fn expire(
        &mut self,
        sessions: &[(SessionId, u32)],
        context: &mut ApplyContext<'_>,
        applied: &mut Applied,
    ) {
        let is_current = |(id, generation): &&(SessionId, u32)| {
            self.sessions.get(*id).is_some_and(|session| session.generation == *generation)
        };
        let ending: Vec<SessionId> =
            sessions.iter().filter(is_current).map(|(id, _)| *id).collect();
        self.end(&ending, CloseReason::Expired, context, applied);
    }

    /// Raises the feature level. Refuses a level that isn't above the current one.
    fn raise_feature_level(&mut self, level: u32, context: &mut ApplyContext<'_>) -> OriginReply {
        let before = self.meta.feature_level;
        if level <= before {
            return OriginReply::Refused(Code::BadArguments);
        }

        self.meta.feature_level = level;
        if before < FEATURE_LEVEL_BOUNDED_HOOKS && level >= FEATURE_LEVEL_BOUNDED_HOOKS {
            self.resume_instances_with_large_hooks(context);
        }
        OriginReply::Done
    }

    fn change_access(&mut self, order: &AccessOrder, by: &Arc<[Identity]>) -> Result<(), Failure> {
        let rights = self.rights(by)?.ok_or(Failure {
            code: Code::Unimplemented,
            detail: "the cluster has no grants yet: a new one has them after some seconds, an \
                older one when all its members are upgraded"
                .into(),
        })?;
        let Meta { last_zxid, wall_ms, .. } = self.meta;
        self.access.order(order, &rights.identities, last_zxid, wall_ms)?;
        self.callers.forget();
        Ok(())
    }

    /// Returns the permissions of a caller; `None` below the feature level that introduced grants.
    ///
    /// Errors: `AuthFailed` for a token that was revoked or has expired.
    fn rights(&mut self, identities: &Arc<[Identity]>) -> Result<Option<Arc<Rights>>, Code> {
        if self.meta.feature_level < FEATURE_LEVEL_GRANTS {
            return Ok(None);
        }
        self.callers.rights(&self.access, identities, self.meta.wall_ms).map(Some)
    }

    fn write(
        &mut self,
        caller: &Caller,
        write: &Write,
        context: &mut ApplyContext<'_>,
        applied: &mut Applied,
    ) -> Verdict {
        match self.sessions.admit(caller.session, caller.generation, caller.seq) {
            // The answer of a deferred call is not among the recorded answers (rules.md 18).
            Admission::Answer(Verdict::Ignored(Code::Stale))
                if self.recipe_state.ticket_of(caller.session, caller.seq).is_some() =>
            {
                return Verdict::Answered { zxid: self.meta.last_zxid, result: Ok(Reply::Parked) };
            }
            Admission::Answer(verdict) => return verdict,
            Admission::Run => {}
        }

        let zxid = self.meta.last_zxid;
        // Checked before anything is looked up, so that a refusal reveals nothing about the tree.
        let rights = match write {
            // A client may close its session even if its token was revoked.
            Write::CloseSession => Ok(None),
            write => self.rights(&caller.identities).map_err(Refusal::from).and_then(|rights| {
                rights.as_ref().map_or(Ok(()), |rights| rights.check(write))?;
                Ok(rights)
            }),
        };
        let rights = match rights {
            Ok(rights) => rights,
            Err(refusal) => {
                let result = Err(refusal);
                self.sessions.record(caller.session, caller.acked, zxid, &result);
                return Verdict::Answered { zxid, result };
            }
        };

        // From here on, a token is identified by its name alone.
        let identities = rights.as_ref().map_or(&caller.identities, |rights| &rights.identities);
        let result = match write {
            Write::CloseSession => {
                self.end(&[caller.session], CloseReason::Closed, context, applied);
                return Verdict::Answered { zxid, result: Ok(Reply::Closed) };
            }
            Write::Call(call) => {
                let caller = Caller { identities: Arc::clone(identities), ..caller.clone() };
                self.call(&caller, call, context, applied).map_err(Refusal::from)
            }
            Write::Cancel { seq } => {
                self.cancel(caller.session, *seq, context, applied).map_err(Refusal::from)
            }
            Write::Acknowledge(acks) => {
                self.acknowledge(caller.session, acks);
                Ok(Reply::Acknowledged)
            }
            write => self.edit(caller.session, identities, context, |edit| edit.write(write)),
        };

        self.sessions.record(caller.session, caller.acked, zxid, &result);
        Verdict::Answered { zxid, result }
    }

    /// Changes the tree on behalf of a session. This must be the first change of the entry, because
    /// a refused multi takes back all changes of the entry.
    fn edit<T>(
        &mut self,
        session: SessionId,
        identities: &[Identity],
        context: &mut ApplyContext<'_>,
        change: impl FnOnce(&mut Edit<'_>) -> T,
    ) -> T {
        let meta = &self.meta;
        let edit_context = Context {
            zxid: meta.last_zxid,
            wall_ms: meta.wall_ms,
            tick_ms: meta.tick_ms,
            session,
            identities,
            server: false,
            tokens: meta.feature_level >= FEATURE_LEVEL_GRANTS,
            dependent_guards: meta.feature_level >= FEATURE_LEVEL_BOUNDED_HOOKS,
        };

        let mut edit = Edit::new(&mut self.tree, edit_context);
        let result = change(&mut edit);
        context.changes = edit.changes;
        self.restart_affected_migrations(&context.changes, 0);
        result
    }

    /// Changes the tree on behalf of the server, after the entry's earlier changes.
    pub(crate) fn edit_as_server<T>(
        &mut self,
        context: &mut ApplyContext<'_>,
        change: impl FnOnce(&mut Edit<'_>) -> T,
    ) -> T {
        let edit_context =
            Context::of_server(self.meta.last_zxid, self.meta.wall_ms, self.meta.tick_ms);
        let before = context.changes.len();
        let mut edit =
            Edit::resume(&mut self.tree, edit_context, std::mem::take(&mut context.changes), None);
        let result = change(&mut edit);
        context.changes = edit.changes;
        self.restart_affected_migrations(&context.changes, before);
        result
    }

    /// Opens a session, or returns the one that this nonce opened before. In that case nothing
    /// changes, so that a late repetition doesn't take the session from the connection that has
    /// attached it since.
    fn open(&mut self, open: &OpenSession, applied: &mut Applied) {
        let known = self.sessions.by_nonce(open.nonce);
        let reply = match known {
            Some((_, session)) if session.secret_hash != open.secret_hash => {
                OriginReply::Refused(Code::AuthFailed)
            }
            Some((id, session)) => opened(id, session),
            None if !(limits::SESSION_TIMEOUT_MIN_MS..=limits::SESSION_TIMEOUT_MAX_MS)
                .contains(&open.timeout_ms) =>
            {
                OriginReply::Refused(Code::BadArguments)
            }
            None => {
                let id = SessionId(self.meta.last_zxid.0);
                let session = Session {
                    generation: 1,
                    timeout_ms: open.timeout_ms,
                    node: open.origin.node,
                    ticket: 0,
                    last_seq: 0,
                    acked: 0,
                    nonce: open.nonce,
                    secret_hash: open.secret_hash,
                    ring: Default::default(),
                    ring_bytes: 0,
                };
                let reply = opened(id, &session);
                applied.sessions.push(session_attached(id, &session));
                self.sessions.insert(id, session);
                reply
            }
        };

        answer(applied, open.origin, reply);
    }

    /// Attaches a session. A node proposes an attach again if the first proposal may have been
    /// lost. The repetition gets the same answer, because another generation would take the session
    /// from the connection that just got it.
    fn attach(&mut self, attach: &Attach, applied: &mut Applied) {
        let id = attach.session;
        let reply = match self.sessions.get(id) {
            None => OriginReply::Refused(Code::SessionExpired),
            Some(session) if session.secret_hash != attach.secret_hash => {
                OriginReply::Refused(Code::AuthFailed)
            }
            Some(session) if Some(attach.origin) == session.attached_by() => attached(id, session),
            Some(_) => {
                self.sessions.update(id, |session| {
                    session.generation = session.generation.wrapping_add(1);
                    session.node = attach.origin.node;
                    session.ticket = attach.origin.ticket;
                });
                match self.sessions.get(id) {
                    Some(session) => {
                        applied.sessions.push(session_attached(id, session));
                        attached(id, session)
                    }
                    None => OriginReply::Refused(Code::SessionExpired),
                }
            }
        };

        answer(applied, attach.origin, reply);
    }

    /// Ends those of these sessions that are open. Their ephemerals and parked calls are removed in
    /// the same entry (rules.md 15). Then the recipes' hooks run, as far as the entry's fuel lasts.
    fn end(
        &mut self,
        sessions: &[SessionId],
        why: CloseReason,
        context: &mut ApplyContext<'_>,
        applied: &mut Applied,
    ) {
        let mut open = sessions.to_vec();
        open.retain(|session| self.sessions.get(*session).is_some());
        let notified = self.remove_session_calls(&open, why);

        for &session in &open {
            if self.sessions.remove(session) {
                applied
                    .sessions
                    .push(SessionNews::Ended { session, expired: why == CloseReason::Expired });
            }
        }

        self.edit_as_server(context, |edit| {
            sessions.iter().for_each(|&session| edit.remove_ephemerals(session))
        });

        for instance in notified {
            self.run_pending(&instance, context, applied);
        }
    }
}

fn answer(applied: &mut Applied, origin: Origin, reply: OriginReply) {
    applied.origins.push((origin, reply));
}

fn opened(session: SessionId, found: &Session) -> OriginReply {
    OriginReply::Opened {
        session,
        generation: found.generation,
        timeout_ms: found.timeout_ms,
        last_seq: found.last_seq,
    }
}

fn attached(session: SessionId, found: &Session) -> OriginReply {
    OriginReply::Attached {
        session,
        generation: found.generation,
        timeout_ms: found.timeout_ms,
        last_seq: found.last_seq,
    }
}

fn session_attached(session: SessionId, found: &Session) -> SessionNews {
    SessionNews::Attached {
        session,
        generation: found.generation,
        timeout_ms: found.timeout_ms,
        node: found.node,
    }
}

#[cfg(test)]
#[path = "apply_test.rs"]
pub(crate) mod tests;
