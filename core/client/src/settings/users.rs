//! [`UserSettings`]: the documents of all users of an app, for backends and support staff.
//!
//! Nothing is stored or queued here: each call asks the cluster.

use std::time::Duration;

use quorate_model::Retry;
use serde::{Deserialize, de::DeserializeOwned};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use super::{
    endpoint::{Call, Endpoint},
    protocol::{
        Change, Edit, Id, STAFF_DEVICE, SyncRequest, SyncResponse, Values, check_edits, code_named,
    },
    random,
};
use crate::{
    client::Client,
    types::error::{Error, Result},
};

/// Time between two attempts.
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// The settings of all users of an app. Needs the permission `settings` for the app.
#[derive(Clone)]
pub struct UserSettings(Endpoint);

#[derive(Deserialize)]
struct Page {
    users: Vec<String>,
    more: bool,
}

impl Client {
    /// The settings of all users of an app.
    ///
    /// Errors: `BadArguments` for a name that no app can have.
    pub fn user_settings(&self, app: &str) -> Result<UserSettings> {
        Endpoint::new(self, app).map(UserSettings)
    }
}

impl UserSettings {
    /// Returns the name that the cluster has for the app: with the client's namespace.
    pub fn app(&self) -> &str {
        &self.0.app
    }

    /// Returns the users that have settings.
    pub async fn users(&self) -> Result<Vec<String>> {
        let mut users = Vec::new();
        loop {
            let page: Page = self.ask("users", json!({"after": users.last()})).await?;
            users.extend(page.users);
            if !page.more {
                return Ok(users);
            }
        }
    }

    /// Returns the values of a user; `None` if the cluster has no document.
    pub async fn get(&self, user: &str) -> Result<Option<Values>> {
        let response = self.read(user).await?;
        Ok(response.values.filter(|_| response.version != Id(0)))
    }

    /// Makes one atomic change. The user's devices follow.
    ///
    /// Errors: `BadArguments`, `TooLarge` and `LimitExceeded` as on a device.
    pub async fn update(&self, user: &str, edits: Vec<Edit>) -> Result<()> {
        check_edits(&edits).map_err(|(code, text)| Error::never(code, "", text))?;
        let SyncResponse { cluster, version, .. } = self.read(user).await?;

        let run = Id(random());
        let change = Change { number: 1, base: version, edits, ..Change::default() };
        let request = SyncRequest {
            user: Some(user.into()),
            device: STAFF_DEVICE,
            cluster,
            version,
            run,
            changes: vec![change],
            ..SyncRequest::default()
        };
        let response: SyncResponse = self.ask("sync", json!(request)).await?;

        match response.runs.iter().find(|handled| handled.run == run).map(|run| &run.outcomes[..]) {
            Some([]) => Ok(()),
            Some([outcome, ..]) => {
                Err(Error::never(code_named(&outcome.code), user, &outcome.message))
            }
            None => {
                let text = "the settings were erased or changed by others meanwhile";
                Err(Error::unknown(quorate_model::Code::Conflict, user, text))
            }
        }
    }

    /// Deletes the document of a user. Devices that have synchronised before drop their values and
    /// their outbox when they connect. Returns whether there was a document.
    pub async fn erase(&self, user: &str) -> Result<bool> {
        let response: Value = self.ask("erase", json!({"user": user})).await?;
        Ok(response["erased"] == true)
    }

    async fn read(&self, user: &str) -> Result<SyncResponse> {
        self.ask("sync", json!({"user": user})).await
    }

    /// Tries the hosts in turn, until the client's time for an operation is over.
    async fn ask<T: DeserializeOwned>(&self, action: &'static str, body: Value) -> Result<T> {
        let inner = &self.0.client.inner;
        let deadline = Instant::now() + inner.operation_timeout;
        let mut call = Call {
            host: String::new(),
            action,
            body: body.to_string(),
            token: None,
            wait: Duration::ZERO,
        };

        let mut hosts = inner.devices.hosts.iter().cycle();
        loop {
            call.host = hosts.next().cloned().unwrap_or_default();
            match self.0.send(&mut None, &call).await {
                Err(error) if error.retry() != Retry::Never && Instant::now() < deadline => {
                    sleep(RETRY_PAUSE).await;
                }
                result => return result,
            }
        }
    }
}
