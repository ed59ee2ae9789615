//! Devices that edit offline, crash between any two steps, lose and repeat requests, have clocks
//! that jump, and are restored from backups. They run the client's state machine against the node's
//! conversion and the recipe's merge.

use std::collections::{BTreeMap, BTreeSet};

use quorate_client::settings::{
    Edit, Values,
    machine::{Now, Run, State},
    protocol::{SyncRequest, SyncResponse},
};
use quorate_model::Code;
use quorate_server::http::settings::exchange::{Exchange, Stored};
use quorate_settings::{Document, Moment, Proposal, Request, Verdict};
use serde_json::{Value, json};

#[derive(Default)]
struct Cluster {
    data: Vec<u8>,
    zxid: u64,
    version: u64,
    created: u64,
    /// The numbers that each key has had, in order.
    stored: BTreeMap<Vec<u8>, Vec<u64>>,
}

impl Cluster {
    fn answer(&mut self, request: SyncRequest, time_ms: i64) -> SyncResponse {
        let exchange = Exchange::new(request, "one", time_ms).expect("a valid request");
        let bytes = exchange.arguments().encode();
        let arguments = Request::decode(&bytes).expect("it is within the limits");
        let mut document = Document::decode(&self.data).expect("it was encoded");

        self.zxid += 1;
        let now = Moment { version: self.zxid, time_ms };
        let mut note = |Proposal { key, value, .. }: Proposal<'_>| {
            let number = value.and_then(|value| serde_json::from_slice::<u64>(value).ok());
            self.stored.entry(key.to_vec()).or_default().extend(number);
            Verdict::Accept
        };
        if document.merge(&arguments, now, &mut note) {
            self.data = document.encode();
            self.version = self.zxid;
            self.created = if self.created == 0 { self.zxid } else { self.created };
        }

        let Self { ref data, zxid, version, created, .. } = *self;
        exchange.response(Stored { zxid, time_ms, version, created, data }).expect("it is decoded")
    }
}

struct Device {
    state: State,
    run: Run,
    backup: State,
    clock_error_ms: i64,
}

#[derive(Default)]
struct World {
    random: u64,
    time_ms: i64,
    cluster: Cluster,
    devices: Vec<Device>,
    requests: Vec<(usize, SyncRequest)>,
    responses: Vec<(usize, SyncResponse)>,
    /// The values that each key was set to, in true order. Each is the true time of its edit.
    sets: BTreeMap<String, Vec<u64>>,
    /// The values that a user has seen and replaced.
    replaced: BTreeSet<u64>,
    /// Each increment has a key of its own.
    counters: Vec<String>,
    /// The values that were reported as conflicts.
    lost: BTreeSet<u64>,
    /// The keys and values of the edits that were reported as uncertain.
    uncertain: BTreeSet<(String, u64)>,
}

impl World {
    fn below(&mut self, bound: usize) -> usize {
        self.random = self.random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (self.random >> 33) as usize % bound
    }

    fn new_run(&mut self) -> Run {
        let ids = [0, 1].map(|_| 2 + self.below(1 << 30) as u64);
        Run::new(ids, Values::new(), BTreeSet::new())
    }

    fn now(&self, at: usize) -> Now {
        let wall_ms = self.time_ms + self.devices[at].clock_error_ms;
        Now { wall_ms, steady_ms: self.time_ms as u64 }
    }

    fn edit(&mut self, at: usize) {
        if self.below(2) == 0 {
            return self.count(at);
        }

        let key = format!("key-{}", self.below(3));
        self.sets.entry(key.clone()).or_default().push(self.time_ms as u64);
        let Device { state, run, .. } = &self.devices[at];
        self.replaced.extend(run.values(state).get(&key).and_then(Value::as_u64));
        self.make(at, Edit::set(&key, self.time_ms));
    }

    fn count(&mut self, at: usize) {
        let key = format!("count-{}", self.time_ms);
        self.make(at, Edit::increment(&key, 1));
        self.counters.push(key);
    }

    fn make(&mut self, at: usize, edit: Edit) {
        let now = self.now(at);
        let Device { state, run, .. } = &mut self.devices[at];
        run.edit(state, vec![edit], now).expect("it is within the limits");
    }

    fn request(&self, at: usize) -> SyncRequest {
        self.devices[at].run.request(&self.devices[at].state, self.now(at))
    }

    fn receive(&mut self, at: usize, response: &SyncResponse) {
        let now = self.now(at);
        let Device { state, run, .. } = &mut self.devices[at];
        run.receive(state, response, now);

        while let Some(conflict) = state.take_conflict() {
            self.lost.extend(conflict.mine.and_then(|mine| mine.as_u64()));
        }
        while let Some(problem) = state.take_problem() {
            assert!(matches!(problem.code(), Code::Unknown | Code::Conflict), "{problem:?}");
            let reported = |edit: Edit| (edit.key, edit.value.as_u64().expect("a number"));
            self.uncertain.extend(problem.edits.into_iter().map(reported));
        }
    }

    fn synchronise(&mut self, at: usize) {
        for _ in 0..1_000 {
            let request = self.request(at);
            let is_last = request.changes.is_empty();
            self.time_ms += 1;
            let response = self.cluster.answer(request, self.time_ms);
            self.receive(at, &response);
            if is_last {
                return;
            }
        }
        panic!("the outbox of device {at} doesn't get empty");
    }

    fn step(&mut self, has_copies: bool) {
        self.time_ms += 1_000 + self.below(100_000) as i64;
        let at = self.below(self.devices.len());
        match self.below(20) {
            0..=4 => self.edit(at),
            5..=8 => self.requests.push((at, self.request(at))),
            // A message is delivered late, and then perhaps again.
            9..=12 if !self.requests.is_empty() => {
                let position = self.below(self.requests.len());
                let (from, request) = self.requests[position].clone();
                if self.below(4) > 0 {
                    self.requests.remove(position);
                }
                self.responses.push((from, self.cluster.answer(request, self.time_ms)));
            }
            13..=15 if !self.responses.is_empty() => {
                let position = self.below(self.responses.len());
                let (to, response) = self.responses.remove(position);
                if self.below(4) > 0 {
                    self.receive(to, &response);
                }
            }
            16 => {
                self.devices[at].run = self.new_run();
                let stored = serde_json::to_string(&self.devices[at].state).expect("JSON");
                self.devices[at].state = serde_json::from_str(&stored).expect("it was written");
            }
            17 => self.devices[at].clock_error_ms = (self.below(2_001) as i64 - 1_000) << 28,
            18 => self.devices[at].backup = self.devices[at].state.clone(),
            19 if has_copies && self.devices.len() < 6 => {
                let state = self.devices[at].backup.clone();
                let run = self.new_run();
                self.devices.push(Device {
                    state,
                    run,
                    backup: State::default(),
                    clock_error_ms: 0,
                });
            }
            _ => {}
        }
    }

    fn with_devices(seed: u64, count: usize) -> Self {
        let mut world = Self { random: seed, ..Self::default() };
        for _ in 0..count {
            let run = world.new_run();
            let state = State::default();
            world.devices.push(Device { backup: state.clone(), state, run, clock_error_ms: 0 });
        }
        world
    }

    /// Whether an edit that was truly made later has replaced a value: on a device that showed the
    /// value, or in the document.
    fn is_replaced_by_later(&self, key: &str, value: u64) -> bool {
        let stored = self.cluster.stored.get(key.as_bytes()).map_or(&[][..], Vec::as_slice);
        self.replaced.contains(&value)
            || stored.windows(2).any(|pair| pair[0] == value && pair[1] > value)
    }

    /// Sets the key `theme`, an hour after the last edit.
    fn set_theme(&mut self, at: usize, value: impl Into<Value>) {
        self.time_ms += 3_600_000;
        self.make(at, Edit::set("theme", value));
    }

    /// Synchronises all devices, and returns the values that each of them has.
    fn settle(&mut self) -> Values {
        let count = self.devices.len();
        (0..2 * count).for_each(|turn| self.synchronise(turn % count));

        let values = self.cluster.answer(SyncRequest::default(), self.time_ms).values;
        let values = values.expect("a new device gets all values");
        for Device { state, run, .. } in &self.devices {
            assert_eq!(run.values(state), values);
        }
        values
    }
}

#[test]
fn devices_converge_and_no_edit_is_repeated_or_lost_silently() {
    let mut conflicts = 0;
    let seeds = std::env::var("QUORATE_SETTINGS_SEEDS").map_or(Ok(120), |count| count.parse());
    for seed in 0..seeds.expect("a number of seeds") {
        let has_copies = seed % 3 == 1;
        let is_crowded = seed % 20 == 2;
        let mut world = World::with_devices(seed, if is_crowded { 40 } else { 3 });
        (0..if is_crowded { 900 } else { 250 }).for_each(|_| world.step(has_copies));
        let values = world.settle();

        assert!(has_copies || is_crowded || world.uncertain.is_empty(), "seed {seed}");
        for key in &world.counters {
            let count = values.get(key).and_then(Value::as_i64).unwrap_or(0);
            assert!(
                count == 1 || count == 0 && world.uncertain.contains(&(key.clone(), 1)),
                "seed {seed}: {key}"
            );
        }
        for (key, all) in &world.sets {
            for &value in all {
                let is_visible = values.get(key) == Some(&json!(value));
                let is_reported =
                    world.lost.contains(&value) || world.uncertain.contains(&(key.clone(), value));
                assert!(
                    is_visible || is_reported || world.is_replaced_by_later(key, value),
                    "seed {seed}: {key} = {value} was lost silently"
                );
            }
        }
        conflicts += world.lost.len();
    }
    assert!(conflicts > 100, "only {conflicts} conflicts were tried");
}

#[test]
fn a_clock_that_jumps_does_not_let_an_older_edit_win() {
    const YEAR_MS: i64 = 365 * 86_400_000;

    // The error of the stale device's clock at its last contact, at its edit, and afterwards.
    for errors in [[0, 0, 0], [9, 9, 9], [0, 9, 9], [0, 9, 0], [0, 0, -9], [9, 0, 0], [0, -9, 0]] {
        let mut world = World::with_devices(1, 2);
        world.devices[0].clock_error_ms = errors[0] * YEAR_MS;
        world.synchronise(0);
        world.devices[0].run = world.new_run();
        world.devices[0].clock_error_ms = errors[1] * YEAR_MS;
        world.set_theme(0, "older");
        world.set_theme(1, "newer");
        world.synchronise(1);

        world.devices[0].run = world.new_run();
        world.devices[0].clock_error_ms = errors[2] * YEAR_MS;
        assert_eq!(world.settle()["theme"], json!("newer"), "{errors:?}");
    }
}

#[test]
fn a_loser_gets_its_conflict_however_often_the_key_changes_before_it_connects() {
    for count in 2..8 {
        let mut world = World::with_devices(1, count);
        for at in 0..count {
            world.set_theme(at, at);
            world.synchronise(at);
        }
        world.settle();
        assert_eq!(world.lost, (0..count as u64 - 1).collect(), "{count} devices");
    }
}

#[test]
fn a_poll_from_before_the_first_edit_neither_repeats_it_nor_hides_its_conflict() {
    let mut world = World::with_devices(1, 2);
    world.synchronise(0);
    let poll = world.request(0);

    world.set_theme(0, 0);
    world.make(0, Edit::increment("starts", 1));
    world.cluster.answer(world.request(0), world.time_ms);
    world.set_theme(1, 1);
    world.synchronise(1);

    let response = world.cluster.answer(poll, world.time_ms);
    world.receive(0, &response);
    let Device { state, run, .. } = &world.devices[0];
    assert_eq!(run.values(state)["starts"], json!(1));
    world.settle();
    assert_eq!(world.lost, [0].into());
}

#[test]
fn a_value_that_was_seen_and_replaced_is_no_conflict() {
    let mut world = World::with_devices(1, 3);
    world.set_theme(0, 0);
    world.settle();
    world.set_theme(1, 1);
    world.synchronise(1);

    // The third device replaces only the second one's value unseen, over a restart of its app.
    world.set_theme(2, 2);
    world.count(2);
    world.devices[2].run = world.new_run();
    world.set_theme(2, 3);
    assert_eq!(world.settle()["theme"], json!(3));
    assert_eq!(world.lost, [1].into());
}

#[test]
fn after_a_restore_a_device_takes_the_document_and_replays_its_outbox() {
    let mut world = World::with_devices(1, 1);
    world.edit(0);
    world.synchronise(0);
    let mut stored = json!(world.devices[0].state);
    stored["cluster"] = "before the restore".into();
    world.devices[0].state = serde_json::from_value(stored).expect("a state");
    world.cluster = Cluster::default();

    world.make(0, Edit::increment("starts", 1));
    assert_eq!(json!(world.settle()), json!({"starts": 1}));
}
