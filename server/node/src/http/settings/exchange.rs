//! Converts a device's request to the recipe's arguments, and a stored document to the response.
//!
//! Nothing here does I/O, so the simulation of devices runs it too.

use std::collections::BTreeMap;

use jsonschema::Validator;
use quorate_client::settings::protocol::{
    self, Handled, Id, Loss, Operation, STAFF_DEVICE, SyncRequest, SyncResponse, Uncertain,
    check_edits,
};
use quorate_common::error::RequestError;
use quorate_model::Code;
use quorate_settings::{
    Change, DOCUMENT_MAX_BYTES, Device, Document, EDITS_MAX, Edit, KEYS_MAX, Kind, Moment, Outcome,
    REQUEST_MAX_BYTES, Request, SEARCHED_MAX_BYTES, VALUE_MAX_BYTES, Verdict,
};
use serde_json::{Value, json};

/// A document as one state of the cluster has it.
#[derive(Clone, Copy, Debug, Default)]
pub struct Stored<'a> {
    /// The zxid of that state.
    pub zxid: u64,
    /// The cluster's replicated time.
    pub time_ms: i64,
    /// Its last and its first version; 0 if there is no document.
    pub version: u64,
    /// See `version`.
    pub created: u64,
    /// Its bytes.
    pub data: &'a [u8],
}

/// One request of a device.
#[derive(Debug)]
pub struct Exchange {
    request: SyncRequest,
    /// When each change was made, in the cluster's time.
    times: Vec<i64>,
    /// The JSON of the value and the initial value of each edit.
    texts: Vec<Vec<[String; 2]>>,
    /// The changes that this node refuses, by number.
    refused: BTreeMap<u64, (Outcome, String)>,
}

fn decode(data: &[u8]) -> Result<Document<'_>, RequestError> {
    let text = "the stored settings have an unknown format; upgrade this node";
    Document::decode(data).map_err(|_| RequestError::new(Code::DataInconsistency, text))
}

impl Stored<'_> {
    /// Returns the response of `devices`: those that the document remembers, latest writer first.
    ///
    /// Errors: `DataInconsistency` for a document of an unknown format.
    pub(super) fn devices(&self) -> Result<Value, RequestError> {
        let describe = |device: &Device<'_>| {
            let id = Id(device.id);
            let idle_ms = self.time_ms.saturating_sub(device.written().time_ms).max(0);
            json!({"id": id, "idle_ms": idle_ms, "is_staff": id == STAFF_DEVICE})
        };
        let devices: Vec<_> = decode(self.data)?.devices().iter().rev().map(describe).collect();
        Ok(json!({"devices": devices}))
    }
}

impl Exchange {
    /// Checks a request that has arrived at this time.
    ///
    /// Errors: `BadArguments` for numbers that don't increase; `TooLarge`.
    pub fn new(mut request: SyncRequest, cluster: &str, now_ms: i64) -> Result<Self, RequestError> {
        let numbers = request.changes.iter().map(|change| change.number);
        if ![0].into_iter().chain(numbers).is_sorted_by(|first, next| first < next) {
            let text = "the numbers of changes must begin above 0, and increase";
            return Err(RequestError::new(Code::BadArguments, text));
        }

        // Versions and times of another cluster mean nothing here.
        if request.cluster != cluster {
            request.cluster = cluster.into();
            request.version = Id(0);
            request.schema_version = Id(0);
            for change in &mut request.changes {
                (change.base, change.checked, change.time_ms) = (Id(0), Id(0), None);
            }
        }

        let mut refused = BTreeMap::new();
        for change in &mut request.changes {
            change.edits.iter_mut().for_each(protocol::Edit::normalize);
            if let Err((code, text)) = check_edits(&change.edits) {
                let outcome =
                    if code == Code::TooLarge { Outcome::Limit } else { Outcome::Invalid };
                refused.insert(change.number, (outcome, text));
                change.edits.clear();
            }
        }

        let edits = || request.changes.iter().flat_map(|change| &change.edits);
        if edits().count().max(request.changes.len()) > EDITS_MAX
            || edits().map(protocol::Edit::size).sum::<usize>() > REQUEST_MAX_BYTES
        {
            let text = format!(
                "a request has up to {EDITS_MAX} edits and {REQUEST_MAX_BYTES} bytes of keys and \
                 values; send fewer changes at once"
            );
            return Err(RequestError::new(Code::TooLarge, text));
        }

        let time = |change: &protocol::Change| {
            now_ms.saturating_sub_unsigned(change.age_ms).min(change.time_ms.unwrap_or(i64::MAX))
        };
        let text = |edit: &protocol::Edit| match edit.op {
            Operation::Remove => Default::default(),
            _ => {
                let initial = edit.initial.as_ref().map(Value::to_string);
                [edit.value.to_string(), initial.unwrap_or_default()]
            }
        };
        let times = request.changes.iter().map(time).collect();
        let texts = request.changes.iter().map(|change| change.edits.iter().map(text).collect());
        Ok(Self { times, texts: texts.collect(), refused, request })
    }

    /// Returns the request, without what belongs to another cluster.
    pub fn request(&self) -> &SyncRequest {
        &self.request
    }

    /// Returns the arguments for the recipe, without the names of the znodes.
    pub fn arguments(&self) -> Request<'_> {
        let SyncRequest { version, device, run, changes, .. } = &self.request;
        let parts = changes.iter().zip(&self.times).zip(&self.texts);
        let changes = parts.map(|((change, &time_ms), texts)| Change {
            number: change.number,
            base: change.base.0,
            checked: change.checked.max(change.base).0,
            time_ms,
            refused: self.refused.get(&change.number).map(|(outcome, _)| *outcome),
            edits: change.edits.iter().zip(texts).map(edit).collect(),
        });
        let changes = changes.collect();
        Request { version: version.0, device: device.0, run: run.0, changes, ..Request::default() }
    }

    /// Refuses the changes that would store a value against the schema. The result is valid for
    /// this version of the document.
    ///
    /// Errors: `DataInconsistency` for a document of an unknown format.
    pub fn check_schema(
        &mut self,
        schema: &Validator,
        stored: Stored<'_>,
    ) -> Result<(), RequestError> {
        self.refused.retain(|_, (outcome, _)| *outcome != Outcome::Refused);
        let mut refused = BTreeMap::new();

        let arguments = self.arguments();
        let now = Moment { version: stored.zxid + 1, time_ms: stored.time_ms };
        let mut document = decode(stored.data)?;
        document.merge(&arguments, now, &mut |proposal| {
            let Some(value) = proposal.value else { return Verdict::Accept };
            let key = String::from_utf8_lossy(proposal.key).into_owned();
            let value: Value = serde_json::from_slice(value).unwrap_or_default();
            let instance = json!({key.as_str(): value});
            let Err(error) = schema.validate(&instance) else { return Verdict::Accept };

            let text = format!("the schema refuses {key:?}: {}", error.masked_with("the value"));
            refused.insert(proposal.number, (Outcome::Refused, text));
            Verdict::Refuse
        });
        let reviewed = document.last_number(&arguments);

        // The recipe skips refused changes, so it might get further than this merge did.
        let changes = &mut self.request.changes;
        changes.retain(|change| reviewed.is_none_or(|last| change.number <= last));
        self.refused.extend(refused);
        Ok(())
    }

    /// Leaves less work for the next call, after one that has used up its fuel: only the first
    /// change, and if that was too much, only its refusal. So no change blocks an outbox for good.
    pub fn reduce(&mut self) {
        match &mut self.request.changes[..] {
            [only] => {
                let text = "the change is too much work for one call of the recipe; split it";
                self.refused.insert(only.number, (Outcome::Limit, text.into()));
                only.edits.clear();
            }
            _ => self.request.changes.truncate(1),
        }
    }

    /// Returns the response, without the schema.
    ///
    /// Errors: `DataInconsistency` for a document of an unknown format.
    pub fn response(&self, stored: Stored<'_>) -> Result<SyncResponse, RequestError> {
        let document = decode(stored.data)?;
        let SyncRequest { cluster, version, device, run, .. } = &self.request;
        let key = |key: &[u8]| String::from_utf8_lossy(key).into_owned();

        let values = (*version == Id(0) || version.0 != stored.version).then(|| {
            let value = |entry: &quorate_settings::Entry<'_>| {
                Some((key(entry.key), serde_json::from_slice(&entry.value).ok()?))
            };
            document.entries().filter_map(value).collect()
        });

        let mut losses = vec![Loss { key: None, version: Id(document.forgotten_loss()), run: 0 }];
        for entry in document.entries() {
            losses.extend(entry.losses().map(|loss| Loss {
                key: Some(key(entry.key)),
                version: Id(loss.version),
                run: loss.run,
            }));
        }
        losses.retain(|loss| loss.version > *version);

        let runs = document.device(device.0).into_iter().flat_map(|device| &device.runs);
        let runs = runs.map(|run| Handled {
            run: Id(run.id),
            last: run.last,
            outcomes: run.outcomes().map(|outcome| self.outcome(run.id, outcome)).collect(),
        });
        let uncertain = document.uncertain(&self.arguments()).map(|uncertain| Uncertain {
            run: *run,
            through: uncertain.through,
            age_ms: u64::try_from(stored.time_ms.saturating_sub(uncertain.time_ms)).unwrap_or(0),
        });

        Ok(SyncResponse {
            cluster: cluster.clone(),
            zxid: Id(stored.zxid),
            time_ms: stored.time_ms,
            version: Id(stored.version),
            created: Id(stored.created),
            values,
            losses,
            device: *device,
            runs: runs.collect(),
            uncertain,
            ..SyncResponse::default()
        })
    }

    fn outcome(&self, run: u64, (number, outcome): (u64, Outcome)) -> protocol::Outcome {
        let (code, general) = match outcome {
            Outcome::Conflict => (Code::Conflict, "another device has made a later edit".into()),
            Outcome::Invalid => {
                (Code::BadArguments, "the value is no list or no whole number".into())
            }
            Outcome::Refused => {
                (Code::BadArguments, "the schema or the app's recipe refuses the value".into())
            }
            Outcome::Limit => (
                Code::LimitExceeded,
                format!(
                    "the change is beyond a limit: {KEYS_MAX} keys, {VALUE_MAX_BYTES} bytes for a \
                     value, {DOCUMENT_MAX_BYTES} in all, {SEARCHED_MAX_BYTES} of lists in a group"
                ),
            ),
        };
        let exact = self.refused.get(&number).filter(|_| run == self.request.run.0);
        let message = exact.map_or(general, |(_, text)| text.clone());
        protocol::Outcome { number, code: code.name().into(), message }
    }
}

fn edit<'a>((edit, [value, initial]): (&'a protocol::Edit, &'a [String; 2])) -> Edit<'a> {
    let kind = match edit.op {
        Operation::Set => Kind::Set,
        Operation::Remove => Kind::Remove,
        Operation::Add => Kind::Add,
        Operation::Discard => Kind::Discard,
        Operation::Increment => Kind::Increment,
    };
    Edit { kind, key: edit.key.as_bytes(), value: value.as_bytes(), initial: initial.as_bytes() }
}
