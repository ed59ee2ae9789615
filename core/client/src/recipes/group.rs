//! [`Group`]: members with metadata and tags, and a stream of members that join and leave.
//!
//! A member is present as long as its session is open. With a grace period it may be absent for a
//! while, as in a rolling restart, without any event. Not here: which member does what.

use std::time::Duration;

use bytes::Bytes;
use futures::{FutureExt, Stream};
use quorate_model::{SessionId, Zxid};
use serde::{Deserialize, Serialize};

use super::{
    Args, EventAction, FromPayload, Guard, Instance, Payload, Value, check_key, check_range,
    guard::Grant, millis, observe, payload,
};
use crate::{
    client::Client,
    types::error::{Error, Result},
};

/// Longest grace period.
pub const GRACE_MAX: Duration = Duration::from_secs(24 * 3600);

/// Maximum number of tags of one member.
pub const TAGS_MAX: usize = 32;

/// A group.
#[derive(Clone, Debug)]
pub struct Group {
    instance: Instance,
    group: String,
}

/// A new member: set options, then call [`Joining::join`].
#[derive(Clone, Debug)]
pub struct Joining {
    group: Group,
    id: String,
    meta: Option<Payload>,
    tags: Option<Vec<String>>,
    grace: Option<Duration>,
    takeover: bool,
}

/// A member of a group.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all(deserialize = "kebab-case"), bound(deserialize = "D: FromPayload"))]
pub struct Member<D = Value> {
    /// Its id.
    pub id: String,
    /// Whether its session is open; `false` during its grace period.
    #[serde(default = "present")]
    pub present: bool,
    /// Its session, while it is present.
    #[serde(default, serialize_with = "payload::id_as_text")]
    pub session: Option<SessionId>,
    /// The fencing token of its membership.
    #[serde(serialize_with = "payload::id_as_text")]
    pub token: Zxid,
    /// Its metadata for other clients.
    #[serde(default, deserialize_with = "payload::read_some")]
    pub meta: Option<D>,
    /// Tags by which it can be found.
    #[serde(default)]
    pub tags: Option<Vec<String>>,
    /// When its grace period ends, in ms of the cluster's time.
    #[serde(default)]
    pub until_ms: Option<u64>,
}

fn present() -> bool {
    true
}

/// An item in the stream of [`Group::observe`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
#[allow(clippy::large_enum_variant)] // one at a time, and soon gone
pub enum Change<D = Value> {
    /// All members. This comes first, and again if changes may have been missed.
    Members(Vec<Member<D>>),
    /// A member has joined.
    Joined(Member<D>),
    /// A member has changed its metadata or tags.
    Updated(Member<D>),
    /// A member has left, and the reason.
    Left(Member<D>, D),
}

impl Client {
    /// The group of this name.
    pub fn group(&self, group: impl Into<String>) -> Group {
        Group { instance: Instance::new(self, "group"), group: group.into() }
    }
}

impl Group {
    /// Uses another instance of the recipe.
    pub fn on(mut self, instance: &str) -> Self {
        self.instance.name = instance.into();
        self
    }

    fn args(&self) -> Result<Args> {
        check_key("group", &self.group)?;
        Ok(Args::default().with("group", self.group.as_str()))
    }

    fn of(&self, id: &str) -> Result<Args> {
        check_key("id", id)?;
        Ok(self.args()?.with("id", id))
    }

    /// Returns a new member; its id must be unique in this group.
    pub fn member(&self, id: impl Into<String>) -> Joining {
        Joining {
            group: self.clone(),
            id: id.into(),
            meta: None,
            tags: None,
            grace: None,
            takeover: false,
        }
    }

    /// Returns the members in order of their ids, absent ones last.
    pub async fn members(&self) -> Result<Vec<Member>> {
        self.members_as().await
    }

    /// As [`Group::members`], with their metadata as another type, such as [`Payload`].
    pub async fn members_as<D: FromPayload>(&self) -> Result<Vec<Member<D>>> {
        Ok(self.list().await?.0)
    }

    async fn list<D: FromPayload>(&self) -> Result<(Vec<Member<D>>, Zxid)> {
        let (mut members, zxid): (Vec<Member<D>>, _) =
            self.instance.list("members", self.args()?).await?;
        members.sort_by_key(|member| !member.present);
        Ok((members, zxid))
    }

    /// Returns the members that have this tag.
    pub async fn members_with(&self, tag: &str) -> Result<Vec<Member>> {
        self.members_with_as(tag).await
    }

    /// As [`Group::members_with`], with their metadata as another type, such as [`Payload`].
    pub async fn members_with_as<D: FromPayload>(&self, tag: &str) -> Result<Vec<Member<D>>> {
        check_key("tag", tag)?;
        let (mut members, _): (Vec<Member<D>>, _) =
            self.instance.list("members", self.args()?.with("tag", tag)).await?;
        members.sort_by_key(|member| !member.present);
        Ok(members)
    }

    /// Removes a member, present or absent, for a reason.
    ///
    /// Errors: `NotFound`.
    pub async fn expel(&self, id: &str, reason: impl Into<Payload>) -> Result<()> {
        let args = self.of(id)?.with_reason(reason.into())?;
        self.instance.call("expel", args).await.map(drop)
    }

    /// Returns all members, and then each change, in order. Reading a large group takes several
    /// requests. A change during that time is reported after the list, even if the list shows it
    /// already. The last item about an id is the current one.
    pub fn observe(&self) -> impl Stream<Item = Result<Change>> + Send + Unpin + 'static + use<> {
        self.observe_as()
    }

    /// As [`Group::observe`], with metadata and reasons as another type, such as [`Payload`].
    pub fn observe_as<D: FromPayload>(
        &self,
    ) -> impl Stream<Item = Result<Change<D>>> + Send + Unpin + 'static + use<D> {
        let watching =
            self.instance.client.watch(&self.instance.path(&format!("events/{}", self.group)));
        let this = Self { instance: self.instance.for_watch(), ..self.clone() };
        let instance = self.instance.clone();

        let read_state = move || {
            let this = this.clone();
            async move { this.list().await.map(|(members, zxid)| (Change::Members(members), zxid)) }
                .boxed()
        };

        #[derive(Deserialize)]
        struct MemberEvent {
            #[serde(default)]
            event: String,
            #[serde(default)]
            reason: Payload,
        }
        let on_event = move |_, _: &str, payload: Option<Bytes>| {
            let payload = payload.unwrap_or_default();
            let MemberEvent { event, reason } = instance.read("events", &payload)?;
            let member: Member<D> = instance.read("events", &payload)?;
            let reason = D::from_payload(reason);
            Ok(match event.as_str() {
                "joined" => EventAction::Report(Change::Joined(member)),
                "updated" => EventAction::Report(Change::Updated(member)),
                "left" => {
                    EventAction::Report(Change::Left(Member { present: false, ..member }, reason))
                }
                // An event of a newer recipe: read the current members instead.
                _ => EventAction::ReadState,
            })
        };

        observe(watching, Box::new(read_state), Box::new(on_event))
    }
}

impl Joining {
    /// Metadata for other clients; at most 4 KiB.
    pub fn meta(mut self, meta: impl Into<Payload>) -> Self {
        self.meta = Some(meta.into());
        self
    }

    /// Tags by which it can be found; at most [`TAGS_MAX`].
    pub fn tags(mut self, tags: impl IntoIterator<Item = impl Into<String>>) -> Self {
        self.tags = Some(tags.into_iter().map(Into::into).collect());
        self
    }

    /// Makes it a stable member: when its session ends, the group waits this long for its return, 1
    /// ms to [`GRACE_MAX`], before it has left. It also takes over its id from an older session.
    pub fn grace(mut self, grace: Duration) -> Self {
        self.grace = Some(grace);
        self
    }

    /// Takes over the id if another session has it; by default that is a `Conflict`.
    pub fn takeover(mut self) -> Self {
        self.takeover = true;
        self
    }

    fn args(&self) -> Result<Args> {
        check_range("grace in ms", self.grace.map_or(1, millis), 1..=millis(GRACE_MAX))?;
        if let Some(tags) = &self.tags {
            if tags.len() > TAGS_MAX {
                return Err(Error::argument(
                    "tags",
                    format!("too many: {}, limit {TAGS_MAX}", tags.len()),
                ));
            }
            tags.iter().try_for_each(|tag| check_key("tags", tag))?;
        }
        let args = self.group.of(&self.id)?.with_meta("meta", &self.meta)?;
        Ok(args.with("tags", self.tags.clone()))
    }

    /// Joins, and returns whether it was a member before. Releasing or dropping the guard leaves
    /// the group. With [`Guard::keep`] it stays until the session ends, when a grace period begins.
    ///
    /// Errors: `Conflict`: another session has the id.
    pub async fn join(&self) -> Result<(Guard, bool)> {
        let args = self
            .args()?
            .with_ms("grace-ms", self.grace)
            .with("takeover", self.takeover.then_some(true));
        let release = ("leave", self.group.of(&self.id)?);
        let instance = self.group.instance.clone();
        let limit = Some(instance.client.inner.operation_timeout);
        let grant = Grant {
            instance,
            acquire: ("join", args),
            release,
            holder: self.id.clone(),
            lease: None,
        };
        let (guard, granted) = grant.obtain(limit).await?;
        Ok((guard, granted.returned))
    }

    /// Changes metadata and tags of a member of this session; what is not set stays.
    ///
    /// Errors: `NotOwner`: this session is not that member.
    pub async fn update(&self) -> Result<()> {
        self.group.instance.call("update", self.args()?).await.map(drop)
    }
}
