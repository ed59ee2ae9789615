//! What a document remembers of devices, so that it applies each change once.
//!
//! A device draws a new id for each *run* of the app. A store that is copied or restored from a
//! backup therefore never gives two changes the same run and number. A document remembers the last
//! number of the latest runs of its latest devices, and when those that it has forgotten wrote
//! last. A change that a forgotten run may have sent is [`Uncertain`]: it isn't applied, and the
//! device reports it.

use std::borrow::Cow;

use crate::{
    Change, DEVICES_MAX, Document, EDITS_MAX, Malformed, Moment, Outcome, Request,
    bytes::{Reader, put_bytes, put_moment},
};

/// Runs that are remembered for each device.
const RUNS_MAX: usize = 4;

/// Size of a recorded outcome: the number of the change, and one byte.
const OUTCOME_BYTES: usize = 9;

/// The changes of one run that the document has handled.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Run<'a> {
    /// Its id.
    pub id: u64,
    /// The number of its last change.
    pub last: u64,
    written: Moment,
    /// The changes that were not applied, as long as the device may not know that.
    outcomes: Cow<'a, [u8]>,
}

impl Run<'_> {
    /// Returns the numbers of the latest changes that were not applied, with the reasons.
    pub fn outcomes(&self) -> impl Iterator<Item = (u64, Outcome)> {
        self.outcomes.chunks_exact(OUTCOME_BYTES).filter_map(|record| {
            let (number, outcome) = record.split_first_chunk()?;
            Some((u64::from_le_bytes(*number), Outcome::from_byte(outcome[0])?))
        })
    }

    /// Records what became of changes. The device knows the outcomes of those before `first`.
    fn record(&mut self, first: u64, handled: &[(u64, Option<Outcome>)], now: Moment) {
        let earlier = self.outcomes().filter(|(number, _)| *number >= first);
        let new = handled.iter().filter_map(|(number, outcome)| Some((*number, (*outcome)?)));
        let all: Vec<_> = earlier.chain(new).collect();

        let mut outcomes = Vec::new();
        for (number, outcome) in &all[all.len().saturating_sub(EDITS_MAX)..] {
            outcomes.extend_from_slice(&number.to_le_bytes());
            outcomes.push(*outcome as u8);
        }
        self.outcomes = outcomes.into();
        self.last = handled.last().map_or(self.last, |(number, _)| *number);
        self.written = now;
    }
}

/// One store on a device.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Device<'a> {
    /// Its id.
    pub id: u64,
    /// The run that has written last is the last one.
    pub runs: Vec<Run<'a>>,
    /// The last write of the forgotten devices when this record began. It may have been among them.
    inherited: Moment,
    /// The last write and the highest number of its forgotten runs.
    forgotten: Moment,
    forgotten_number: u64,
}

impl<'a> Device<'a> {
    /// Returns when it wrote last.
    pub fn written(&self) -> Moment {
        self.runs.last().map(|run| run.written).unwrap_or_default()
    }

    pub(crate) fn decode(reader: &mut Reader<'a>) -> Result<Self, Malformed> {
        let mut device = Self {
            id: reader.u64()?,
            inherited: reader.moment()?,
            forgotten: reader.moment()?,
            forgotten_number: reader.u64()?,
            runs: Vec::with_capacity(RUNS_MAX + 1),
        };
        for _ in 0..reader.u8()? {
            device.runs.push(Run {
                id: reader.u64()?,
                last: reader.u64()?,
                written: reader.moment()?,
                outcomes: reader.bytes(EDITS_MAX * OUTCOME_BYTES)?.into(),
            });
        }
        Ok(device)
    }

    /// Keeps the outcomes of one request for all runs together, those of the latest runs first. A
    /// store sends the changes of a run only when it knows the outcomes of the earlier ones.
    fn trim_outcomes(&mut self) {
        let mut left = EDITS_MAX * OUTCOME_BYTES;
        for Run { outcomes, .. } in self.runs.iter_mut().rev() {
            if outcomes.len() > left {
                *outcomes = outcomes[outcomes.len() - left..].to_vec().into();
            }
            left -= outcomes.len();
        }
    }

    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.id.to_le_bytes());
        put_moment(out, self.inherited);
        put_moment(out, self.forgotten);
        out.extend_from_slice(&self.forgotten_number.to_le_bytes());

        out.push(self.runs.len() as u8);
        for run in &self.runs {
            out.extend_from_slice(&run.id.to_le_bytes());
            out.extend_from_slice(&run.last.to_le_bytes());
            put_moment(out, run.written);
            put_bytes(out, &run.outcomes);
        }
    }
}

/// The first changes of a request, which a forgotten run may have sent before.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Uncertain {
    /// The number of the last of them.
    pub through: u64,
    /// When the forgotten runs wrote last. A change that was made later is not among theirs.
    pub time_ms: i64,
}

impl<'a> Document<'a> {
    /// Returns the record of a device.
    pub fn device(&self, id: u64) -> Option<&Device<'a>> {
        self.devices.iter().find(|device| device.id == id)
    }

    /// Returns the devices that are remembered. The one that has written last is the last one.
    pub fn devices(&self) -> &[Device<'a>] {
        &self.devices
    }

    /// Returns the number of the last change of a request's run, if the run is remembered.
    pub fn last_number(&self, request: &Request<'_>) -> Option<u64> {
        let runs = &self.device(request.device)?.runs;
        runs.iter().find(|run| run.id == request.run).map(|run| run.last)
    }

    /// Returns the first changes of a request if they may have been applied before.
    pub fn uncertain(&self, request: &Request<'_>) -> Option<Uncertain> {
        if self.last_number(request).is_some() {
            return None;
        }

        let device = self.device(request.device);
        let horizon = |change: &Change<'_>| match device {
            None => self.forgotten,
            Some(device) if change.number > device.forgotten_number => device.inherited,
            Some(device) => device.inherited.max(device.forgotten),
        };
        let first = request.changes.iter();
        let last = first.take_while(|change| change.checked < horizon(change).version).last()?;
        Some(Uncertain { through: last.number, time_ms: horizon(&request.changes[0]).time_ms })
    }

    /// Records what became of the changes of a request. Its run becomes the latest one of the
    /// latest device.
    pub(crate) fn record(
        &mut self,
        request: &Request<'_>,
        handled: &[(u64, Option<Outcome>)],
        now: Moment,
    ) {
        let Request { device, run, .. } = *request;
        let mut device = match self.devices.iter().position(|known| known.id == device) {
            Some(position) => self.devices.remove(position),
            None => Device { id: device, inherited: self.forgotten, ..Device::default() },
        };
        if self.devices.len() >= DEVICES_MAX {
            let oldest = self.devices.remove(0);
            self.forgotten = self.forgotten.max(oldest.written());
        }

        let mut run = match device.runs.iter().position(|known| known.id == run) {
            Some(position) => device.runs.remove(position),
            None => Run { id: run, ..Run::default() },
        };
        if device.runs.len() >= RUNS_MAX {
            let oldest = device.runs.remove(0);
            device.forgotten = device.forgotten.max(oldest.written);
            device.forgotten_number = device.forgotten_number.max(oldest.last);
        }

        run.record(request.changes[0].number, handled, now);
        device.runs.push(run);
        device.trim_outcomes();
        self.devices.push(device);
    }
}
