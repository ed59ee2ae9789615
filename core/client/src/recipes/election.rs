//! [`Election`]: candidates with data and priority, one leader, hand-over, and a stream of leaders.
//!
//! A leader leads as long as its session is open and it does not resign. Its guard has the fencing
//! token. Not here: time limits for leaders.

mod leading;

use std::time::Duration;

use bytes::Bytes;
use futures::{FutureExt, Stream};
use quorate_model::{SessionId, Zxid};
use serde::{Deserialize, Serialize};

use super::{
    Args, EventAction, FromPayload, Guard, Instance, Payload, Value, check_holder, check_range,
    guard::Grant,
    holders::{explain_timeout, holder_name},
    observe, or_none, payload,
};
use crate::{client::Client, types::error::Result};

/// Greatest priority.
pub const PRIORITY_MAX: u64 = 999;

/// An election: set options, then call [`Election::campaign`].
#[derive(Clone, Debug)]
pub struct Election {
    instance: Instance,
    key: String,
    id: Option<String>,
    data: Option<Payload>,
    priority: u64,
    timeout: Option<Duration>,
    /// How often [`Election::run`] calls its function; `None`: once for each leadership.
    period: Option<Duration>,
}

/// The leader of an election.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(bound(deserialize = "D: FromPayload"))]
pub struct Leader<D = Value> {
    /// The fencing token: the zxid of the election.
    #[serde(serialize_with = "payload::id_as_text")]
    pub token: Zxid,
    /// The number of its election under this key, from 1; for display.
    pub ordinal: u64,
    /// Its session.
    #[serde(serialize_with = "payload::id_as_text")]
    pub session: SessionId,
    /// Its id.
    pub holder: String,
    /// Its data for other clients.
    #[serde(default, deserialize_with = "payload::read_some")]
    pub data: Option<D>,
}

/// A candidate in an election.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(bound(deserialize = "D: FromPayload"))]
pub struct Candidate<D = Value> {
    /// Its session.
    #[serde(serialize_with = "payload::id_as_text")]
    pub session: SessionId,
    /// Its id.
    pub holder: String,
    /// Its priority; the highest leads first.
    pub priority: u64,
    /// Its data for other clients.
    #[serde(default, deserialize_with = "payload::read_some")]
    pub data: Option<D>,
}

/// The state of an election.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct ElectionState<D = Value> {
    /// The leader; `None` if there is none.
    pub leader: Option<Leader<D>>,
    /// Why the leader changed, if that is known.
    pub reason: Option<D>,
}

/// The former name of [`ElectionState`].
pub type Standing<D = Value> = ElectionState<D>;

#[derive(Deserialize)]
#[serde(bound(deserialize = "D: FromPayload"))]
struct LeaderReply<D> {
    #[serde(default = "none")]
    leader: Option<Leader<D>>,
    #[serde(default = "none", deserialize_with = "payload::read_some")]
    reason: Option<D>,
}

/// A default for fields. Unlike `Option::default` it puts no bound on the type.
fn none<T>() -> Option<T> {
    None
}

impl<D> From<LeaderReply<D>> for ElectionState<D> {
    fn from(reply: LeaderReply<D>) -> Self {
        Self { leader: reply.leader, reason: reply.reason }
    }
}

impl Client {
    /// The election of this key.
    pub fn election(&self, key: impl Into<String>) -> Election {
        let instance = Instance::new(self, "election");
        Election {
            instance,
            key: key.into(),
            id: None,
            data: None,
            priority: 0,
            timeout: None,
            period: None,
        }
    }
}

impl Election {
    /// Uses another instance of the recipe.
    pub fn on(mut self, instance: &str) -> Self {
        self.instance.name = instance.into();
        self
    }

    /// The id under which others see this candidate and can hand over to it: 1 to 64 letters,
    /// digits, `-`, `_`, `.` or `:`. One session can have several candidates with several ids. By
    /// default a unique one is made.
    pub fn id(mut self, id: impl Into<String>) -> Self {
        self.id = Some(id.into());
        self
    }

    /// Data for other clients, such as an address; at most 4 KiB.
    pub fn data(mut self, data: impl Into<Payload>) -> Self {
        self.data = Some(data.into());
        self
    }

    /// Its priority, 0 to [`PRIORITY_MAX`]; 0 by default. The highest leads first. Among equals,
    /// first come, first served.
    pub fn priority(mut self, priority: u64) -> Self {
        self.priority = priority;
        self
    }

    /// The longest wait; by default until the session ends.
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = Some(timeout);
        self
    }

    /// Waits until this candidate leads. Dropping the future withdraws the candidate; releasing the
    /// guard resigns.
    ///
    /// Errors: as [`Lock::acquire`](super::lock::Lock::acquire).
    pub async fn campaign(&self) -> Result<Guard> {
        match self.grant(None).await?.obtain(self.timeout).await {
            Ok((guard, _)) => Ok(guard),
            Err(error) => Err(explain_timeout(&self.instance.client, error, self.obstacle()).await),
        }
    }

    /// Returns a text that names the leader.
    async fn obstacle(&self) -> Result<Option<String>> {
        Ok(self.leader().await?.map(|leader| {
            let name = holder_name(&self.instance.client, leader.session, leader.data.as_ref());
            format!("the leader of {:?} is {:?} of {name}", self.key, leader.holder)
        }))
    }

    /// Leads if there is no leader; returns `None` otherwise.
    ///
    /// Errors: as [`Election::campaign`].
    pub async fn try_campaign(&self) -> Result<Option<Guard>> {
        or_none(self.grant(Some(0)).await?.obtain(self.timeout).await.map(|(guard, _)| guard))
    }

    async fn grant(&self, wait_ms: Option<u64>) -> Result<Grant> {
        check_range("priority", self.priority, 0..=PRIORITY_MAX)?;
        let key = Args::key(&self.key)?;

        let holder = match &self.id {
            Some(id) => {
                check_holder("id", id)?;
                id.clone()
            }
            // Other clients use this id, unlike that of a lock's holder, so it must be unique among
            // all sessions.
            None => format!("{}-{}", self.instance.session().await?, self.instance.new_holder_id()),
        };

        let key = key.with("holder", holder.as_str());
        let campaign = key.clone().with("priority", self.priority).with("wait-ms", wait_ms);
        let acquire = ("campaign", campaign.with_meta("data", &self.data)?);
        Ok(Grant {
            instance: self.instance.clone(),
            acquire,
            release: ("resign", key),
            holder,
            lease: None,
        })
    }

    fn of(&self, guard: &Guard) -> Result<Args> {
        Ok(Args::key(&self.key)?.with("holder", guard.holder()))
    }

    /// Changes the leader's data for other clients.
    ///
    /// Errors: `NotOwner`: this guard does not lead (any more).
    pub async fn proclaim(&self, guard: &Guard, data: impl Into<Payload>) -> Result<()> {
        let args = self.of(guard)?.with_meta("data", &Some(data.into()))?;
        self.instance.call("proclaim", args).await.map(drop)
    }

    /// Makes the candidate with this id the leader. This guard is lost then.
    ///
    /// Errors: `NotFound`: there is no such candidate, and this guard still leads; `NotOwner`.
    pub async fn hand_over(&self, guard: &Guard, to: &str) -> Result<Leader> {
        #[derive(Deserialize)]
        struct Next {
            leader: Leader,
        }
        check_holder("to", to)?;
        let next =
            self.instance.call_as::<Next>("hand-over", self.of(guard)?.with("to", to)).await?;
        guard.handed_over();
        Ok(next.leader)
    }

    /// Deposes the leader, or only the one with this token, and returns it. The leader gets a
    /// notice with the reason.
    ///
    /// Errors: `NotFound`: there is no leader; `StaleFence`: the leader's token is another.
    pub async fn depose(&self, reason: impl Into<Payload>, token: Option<Zxid>) -> Result<Leader> {
        self.depose_as(reason, token).await
    }

    /// As [`Election::depose`], with the leader's data as another type, such as [`Payload`].
    pub async fn depose_as<D: FromPayload>(
        &self,
        reason: impl Into<Payload>,
        token: Option<Zxid>,
    ) -> Result<Leader<D>> {
        #[derive(Deserialize)]
        #[serde(bound(deserialize = "D: FromPayload"))]
        struct Deposed<D> {
            deposed: Leader<D>,
        }
        let args = Args::key(&self.key)?.with_reason(reason.into())?;
        Ok(self
            .instance
            .call_as::<Deposed<D>>("depose", args.with("token", token.map(|token| token.0)))
            .await?
            .deposed)
    }

    /// Returns the current leader.
    pub async fn leader(&self) -> Result<Option<Leader>> {
        self.leader_as().await
    }

    /// As [`Election::leader`], with its data as another type, such as [`Payload`].
    pub async fn leader_as<D: FromPayload>(&self) -> Result<Option<Leader<D>>> {
        Ok(self.instance.query::<LeaderReply<D>>("leader", Args::key(&self.key)?).await?.0.leader)
    }

    /// Returns the candidates, in the order in which they would lead.
    pub async fn candidates(&self) -> Result<Vec<Candidate>> {
        self.candidates_as().await
    }

    /// As [`Election::candidates`], with their data as another type, such as [`Payload`].
    pub async fn candidates_as<D: FromPayload>(&self) -> Result<Vec<Candidate<D>>> {
        Ok(self.instance.list("candidates", Args::key(&self.key)?).await?.0)
    }

    /// Returns the current leader and then every change, also a leader that led only for a moment.
    pub fn observe(
        &self,
    ) -> impl Stream<Item = Result<ElectionState>> + Send + Unpin + 'static + use<> {
        self.observe_as()
    }

    /// As [`Election::observe`], with data and reasons as another type, such as [`Payload`].
    pub fn observe_as<D: FromPayload>(
        &self,
    ) -> impl Stream<Item = Result<ElectionState<D>>> + Send + Unpin + 'static + use<D> {
        let watching =
            self.instance.client.watch(&self.instance.path(&format!("events/{}", self.key)));
        let this = Self { instance: self.instance.for_watch(), ..self.clone() };
        let instance = self.instance.clone();

        let read_state = move || {
            let this = this.clone();
            async move {
                let (reply, zxid) =
                    this.instance.query::<LeaderReply<D>>("leader", Args::key(&this.key)?).await?;
                Ok((reply.into(), zxid))
            }
            .boxed()
        };

        let on_event = move |_, _: &str, payload: Option<Bytes>| {
            let reply: LeaderReply<D> = instance.read("events", &payload.unwrap_or_default())?;
            Ok(EventAction::Report(reply.into()))
        };

        observe(watching, Box::new(read_state), Box::new(on_event))
    }
}
