//! Tickets (deferred calls) and notices: what recipes still have to deliver to sessions.

use std::{ops::Bound, sync::Arc};

use quorate_model::{SessionId, Zxid, limits};

use super::RecipeState;
use super::records::{NoticeKey, StoredNotice, Ticket, TicketKey, TicketState};
use crate::types::{
    digest::{Digest, record},
    recipe::Park,
};

impl RecipeState {
    // ---- tickets

    pub(crate) fn ticket_of(&self, session: SessionId, seq: u64) -> Option<&Arc<Ticket>> {
        self.tickets.get(&(session, seq))
    }

    /// Returns the call that this entry parked.
    pub(crate) fn parked(&self, id: Zxid) -> Option<(&Ticket, &Park)> {
        let ticket = self.tickets.get(self.parked.get(&id)?)?;
        match &ticket.state {
            TicketState::Parked { park, .. } => Some((ticket, park)),
            _ => None,
        }
    }

    pub(crate) fn tickets_of(&self, session: SessionId) -> impl Iterator<Item = &Arc<Ticket>> {
        let from = (Bound::Included((session, 0)), Bound::Included((session, u64::MAX)));
        self.tickets.range(from).map(|(_, ticket)| ticket)
    }

    /// The number of a session's calls that are deferred or not acknowledged, and the bytes of
    /// their answers.
    pub(crate) fn held_by(&self, session: SessionId) -> (usize, usize) {
        self.tickets_of(session).fold((0, 0), |(calls, bytes), ticket| {
            let answer = match &ticket.state {
                TicketState::Answered { answer: Ok(reply), .. } => reply.len(),
                _ => 0,
            };
            (calls + 1, bytes + answer)
        })
    }

    pub(super) fn ticket_term(ticket: &Ticket) -> Digest {
        record(b't', &(), ticket)
    }

    /// Stores a ticket, and replaces the one with the same key.
    pub(crate) fn put_ticket(&mut self, ticket: Ticket) {
        let key = (ticket.session, ticket.seq);
        self.remove_ticket(key);
        self.digest.add(Self::ticket_term(&ticket));
        if let TicketState::Parked { id, park } = &ticket.state {
            self.restart_migration(&ticket.instance);
            self.parked.insert(*id, key);
            if let Some(at) = park.deadline_ms {
                self.deadlines.insert((at, *id));
            }
            if let Some(instance) = self.instances.get_mut(&ticket.instance).map(Arc::make_mut) {
                instance.parked.insert(*id);
                instance.by_tag.insert((park.tag.as_str().into(), *id));
            }
        }
        self.tickets.insert(key, Arc::new(ticket));
    }

    pub(crate) fn remove_ticket(&mut self, key: TicketKey) -> Option<Arc<Ticket>> {
        let ticket = self.tickets.remove(&key)?;
        self.digest.sub(Self::ticket_term(&ticket));
        if let TicketState::Parked { id, park } = &ticket.state {
            self.restart_migration(&ticket.instance);
            self.parked.remove(id);
            if let Some(at) = park.deadline_ms {
                self.deadlines.remove(&(at, *id));
            }
            if let Some(instance) = self.instances.get_mut(&ticket.instance).map(Arc::make_mut) {
                instance.parked.remove(id);
                instance.by_tag.remove(&(park.tag.as_str().into(), *id));
            }
        }
        Some(ticket)
    }

    // ---- notices

    pub(crate) fn notices_of(
        &self,
        session: SessionId,
    ) -> impl Iterator<Item = (Zxid, u32, &Arc<StoredNotice>)> {
        let from = (session, Zxid(0), 0);
        let to = (session, Zxid(u64::MAX), u32::MAX);
        self.notices
            .range((Bound::Included(from), Bound::Included(to)))
            .map(|((_, zxid, index), note)| (*zxid, *index, note))
    }

    pub(super) fn notice_term(key: &NoticeKey, note: &StoredNotice) -> Digest {
        record(b'n', key, note)
    }

    /// Stores a notice. If the session has too many, all earlier ones are dropped and the new one
    /// loses its payload, which means that notices were lost.
    pub(crate) fn add_notice(
        &mut self,
        session: SessionId,
        zxid: Zxid,
        note: StoredNotice,
    ) -> (u32, StoredNotice) {
        let count = self.notices_of(session).count();
        let last = self
            .notices_of(session)
            .last()
            .filter(|(at, ..)| *at == zxid)
            .map(|(_, index, _)| index);
        let index = last.map_or(0, |last| last + 1);

        let note = if count >= limits::NOTICES_MAX {
            self.acknowledge_notices(session, (zxid, u32::MAX));
            StoredNotice { payload: None, ..note }
        } else {
            note
        };

        let key = (session, zxid, index);
        self.digest.add(Self::notice_term(&key, &note));
        self.notices.insert(key, Arc::new(note.clone()));
        (index, note)
    }

    /// Removes the notices of a session up to and including this one.
    pub(crate) fn acknowledge_notices(&mut self, session: SessionId, upto: (Zxid, u32)) {
        let acknowledged: Vec<NoticeKey> = self
            .notices_of(session)
            .map(|(zxid, index, _)| (session, zxid, index))
            .take_while(|key| (key.1, key.2) <= upto)
            .collect();
        for key in acknowledged {
            if let Some(note) = self.notices.remove(&key) {
                self.digest.sub(Self::notice_term(&key, &note));
            }
        }
    }
}
