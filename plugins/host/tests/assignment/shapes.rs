//! Groups of many shapes go through their whole life: they are created, planned, used, handed over,
//! lost and deleted.
//!
//! `QUORATE_SEEDS=100..200` draws other shapes than the usual ones.

use std::collections::BTreeMap;

use quorate_model::{Code, SessionId};
use quorate_planner::layout::{Entry, PAGE_PARTITIONS, entry_bytes};
use rand_xoshiro::{
    SplitMix64,
    rand_core::{RngCore, SeedableRng},
};
use serde_json::{Value, json};

use super::stage::{Stage, merged};

/// Time for a release, and the grace period of members that have one, in ms.
const WAIT_MS: u64 = 5_000;

/// The sizes of a group.
#[derive(Clone, Debug)]
struct Shape {
    /// Length of the group's name. The ids of members and the names of resources are as long as
    /// their limits allow.
    name_bytes: usize,
    resources: usize,
    /// Partitions of the first resource, and of each other one.
    first_partitions: usize,
    other_partitions: usize,
    replicas: u8,
    strategy: &'static str,
    members: usize,
    zones: usize,
    tags: usize,
    pins: usize,
    apart: usize,
    /// Dimensions with weights and capacities.
    dimensions: usize,
    /// Size of each member's `meta` and of each resource's `config`.
    data_bytes: usize,
}

/// Every limit at its value, with as many partitions as seven replicas allow.
const LARGEST: Shape = Shape {
    name_bytes: 200,
    resources: 1_000,
    first_partitions: 21_428,
    other_partitions: 3,
    replicas: 7,
    strategy: "sticky",
    members: 2_000,
    zones: 2_048,
    tags: 64,
    pins: 1_024,
    apart: 16,
    dimensions: 4,
    data_bytes: 4_096,
};

const SMALLEST: Shape = Shape {
    name_bytes: 5,
    resources: 1,
    first_partitions: 1,
    other_partitions: 1,
    replicas: 1,
    strategy: "sticky",
    members: 2,
    zones: 0,
    tags: 0,
    pins: 0,
    apart: 0,
    dimensions: 0,
    data_bytes: 3,
};

struct Random(SplitMix64);

impl Random {
    fn below(&mut self, bound: usize) -> usize {
        (self.0.next_u64() % bound as u64) as usize
    }

    /// Returns a size in this range. Both ends and small sizes are frequent.
    fn size(&mut self, least: usize, most: usize) -> usize {
        match self.below(4) {
            0 => least,
            1 => most,
            2 => least + self.below((most - least) / 16 + 1),
            _ => least + self.below(most - least + 1),
        }
    }
}

impl Shape {
    fn drawn(seed: u64) -> Shape {
        let mut random = Random(SplitMix64::seed_from_u64(seed));
        let replicas = random.size(1, 7) as u8;
        let resources = random.size(1, LARGEST.resources);
        let partitions_max = 32_768.min(900_000 / entry_bytes(replicas));

        Shape {
            name_bytes: random.size(SMALLEST.name_bytes, LARGEST.name_bytes),
            resources,
            first_partitions: random.size(1, partitions_max),
            // The sum over all resources has no limit. This one keeps the test short.
            other_partitions: random
                .size(1, partitions_max.min(60_000 / resources / usize::from(replicas))),
            replicas,
            strategy: ["sticky", "weighted", "range", "round-robin"][random.below(4)],
            members: random.size(SMALLEST.members, LARGEST.members),
            zones: random.size(0, LARGEST.zones),
            tags: random.size(0, LARGEST.tags),
            pins: random.size(0, LARGEST.pins),
            apart: random.size(0, LARGEST.apart),
            dimensions: random.size(0, LARGEST.dimensions),
            data_bytes: random.size(SMALLEST.data_bytes, LARGEST.data_bytes),
        }
    }

    /// Returns one of `count` names that may have `bytes` together. They differ only in the middle,
    /// which makes them slow to compare.
    fn name(&self, at: usize, count: usize, bytes: usize) -> String {
        format!("{at:x^width$}", width = self.name_bytes.min(bytes / count.max(1)))
    }

    fn resource(&self, at: usize) -> String {
        self.name(at, self.resources, 96 * 1024)
    }

    /// Returns the id of a member. Pins go to the first two.
    fn id(&self, at: usize) -> String {
        self.name(at, if at < 2 { self.pins } else { 1 }, 24 * 1024)
    }

    fn tags(&self) -> Vec<String> {
        (0..self.tags).map(|at| self.name(at, self.tags, 4 * 1024)).collect()
    }

    fn dimension(&self, at: usize) -> String {
        if at == 0 { "load".into() } else { self.name(at, 1, 200) }
    }

    /// Returns JSON with as many values as fit into its size.
    fn data(&self) -> Value {
        if self.data_bytes < 100 {
            return json!(vec![0; (self.data_bytes - 1) / 2]);
        }
        json!(vec![json!([[[[0]]]]); (self.data_bytes - 1) / 10])
    }

    fn settings(&self, at: usize) -> Value {
        // Resources that are apart need members of their own, also after half of them are lost.
        let is_apart = at + 1 == self.resources && self.members >= 60;
        let apart: Vec<String> = (1..at)
            .rev()
            .take(self.apart)
            .filter(|_| is_apart)
            .map(|at| self.resource(at))
            .collect();
        json!({
            "partitions": if at == 0 { self.first_partitions } else { self.other_partitions },
            "replicas": self.replicas, "strategy": self.strategy, "handover-ms": WAIT_MS,
            "spread": if self.zones > 0 { "rack" } else { "none" },
            "tags": self.tags(), "apart": apart, "config": self.data(),
        })
    }

    fn description(&self, at: usize) -> Value {
        let zone = |level: usize| {
            (self.zones > 0)
                .then(|| self.name((3 * at + level) % self.zones, self.zones, 32 * 1024))
        };
        let limits: BTreeMap<String, u64> =
            (0..self.dimensions).map(|at| (self.dimension(at), 1 << 60)).collect();
        json!({
            "region": zone(0), "zone": zone(1), "rack": zone(2), "tags": self.tags(), "limits": limits,
            "meta": self.data(), "grace-ms": (at % 3 == 1).then_some(WAIT_MS),
        })
    }
}

/// A group on its way through the test.
struct Life {
    stage: Stage,
    shape: Shape,
    group: String,
    /// The session of each member. Member numbers begin with 1, and follow this order.
    sessions: Vec<SessionId>,
}

impl Life {
    /// Returns arguments about the first resource.
    fn args(&self, more: Value) -> Value {
        merged(json!({"group": self.group, "resource": self.shape.resource(0)}), more)
    }

    fn entries(&self) -> Vec<(usize, Entry)> {
        self.stage.entries(&self.group, &self.shape.resource(0)).into_iter().enumerate().collect()
    }

    fn create(&mut self) {
        for at in 0..self.shape.resources {
            self.stage.create(&self.group, &self.shape.resource(at), self.shape.settings(at));
        }

        let weights: Vec<u32> =
            (0..self.shape.first_partitions as u32).map(|at| u32::MAX - at * 99_991).collect();
        for dimension in (0..self.shape.dimensions).map(|at| self.shape.dimension(at)) {
            for (piece, weights) in weights.chunks(4_096).enumerate() {
                let args = self.args(
                    json!({"dimension": dimension, "first": piece * 4_096, "weights": weights}),
                );
                self.stage.operate("weigh", &args);
            }
        }
    }

    fn join_up_to(&mut self, members: usize) {
        for at in self.sessions.len()..members {
            self.sessions.push(self.stage.join(
                &self.group,
                &self.shape.id(at),
                self.shape.description(at),
            ));
        }
    }

    fn pin(&mut self) {
        for partition in 0..self.shape.pins.min(self.shape.first_partitions) {
            let args =
                self.args(json!({"partition": partition, "id": self.shape.id(partition % 2)}));
            self.stage.operate("pin", &args);
        }
    }

    #[track_caller]
    fn plan_all(&mut self) {
        self.stage.plan(&self.group);
        assert_eq!(self.stage.unowned(&self.group), 0);
    }

    /// Stores as many offsets and ends as a call takes, on as many pages as it must take.
    fn commit(&mut self) {
        let entries = self.entries();
        let step = entries.len().min(16 * PAGE_PARTITIONS as usize).div_ceil(500);
        let chosen = || entries.iter().step_by(step).take(500).rev();

        let offsets: Vec<Value> =
            chosen().map(|(at, entry)| json!([at, u64::MAX - 2, entry.epoch])).collect();
        let ends: Vec<Value> = chosen().map(|(at, _)| json!([at, u64::MAX - 1])).collect();
        for (method, offsets) in [("commit", &offsets), ("ends", &ends), ("commit", &offsets)] {
            self.stage.operate(method, &self.args(json!({"offsets": offsets})));
        }

        let listed = self.stage.list("offsets", self.args(json!({})));
        assert_eq!(listed.len(), entries.len());
        assert_eq!(listed.iter().filter(|offset| offset["lag"] == 1).count(), offsets.len());
    }

    fn query(&self) {
        let group = json!({"group": self.group});
        assert_eq!(self.stage.list("groups", json!({})), [json!(self.group)]);
        assert_eq!(self.stage.list("members", group.clone()).len(), self.sessions.len());

        let names = |page: &Value| page["resources"].as_array().expect("names").len();
        assert_eq!(
            self.stage.pages("group", group).iter().map(names).sum::<usize>(),
            self.shape.resources
        );

        let resource = self.stage.query("resource", &self.args(json!({})));
        let pins = resource["pins"].as_object().map_or(0, |pins| pins.len());
        assert_eq!(
            (pins, &resource["config"]),
            (self.shape.pins.min(self.shape.first_partitions), &self.shape.data())
        );

        let partitions = self.stage.query("partitions", &self.args(json!({"limit": 1_000})));
        assert!(partitions["partitions"][0]["leader"].is_string(), "{partitions}");
    }

    /// Lets some members confirm what they are asked for, in calls that are as large as they may
    /// be.
    fn confirm(&mut self) {
        let most = if self.shape.replicas == 1 { 150 } else { 50 };
        for member in (0..self.sessions.len()).step_by(self.sessions.len().div_ceil(8)) {
            let number = member as u16 + 1;
            let is_asked = |entry: &Entry| {
                (entry.is_revoked() && entry.leader() == Some(number))
                    || entry.joining().any(|one| one == number)
            };
            let asked: Vec<(usize, Entry)> =
                self.entries().into_iter().filter(|(_, entry)| is_asked(entry)).collect();

            let stretch = |(at, _): &(usize, Entry)| at / (16 * PAGE_PARTITIONS as usize);
            for piece in asked
                .chunk_by(|a, b| stretch(a) == stretch(b))
                .flat_map(|pages| pages.chunks(most))
                .take(4)
            {
                let partitions: Vec<Value> =
                    piece.iter().map(|(at, entry)| json!([at, entry.epoch])).collect();
                let args =
                    self.args(json!({"id": self.shape.id(member), "partitions": partitions}));
                assert_eq!(
                    self.stage.call(self.sessions[member], "confirm", &args)["confirmed"],
                    piece.len()
                );
            }
        }
    }

    /// Replaces the process that leads the last partition, after it has made guards.
    fn take_over(&mut self) {
        let entries = self.entries();
        let (last, entry) = entries[entries.len() - 1];
        let member = usize::from(entry.leader().expect("a leader")) - 1;
        let id = self.shape.id(member);
        for (at, led) in
            entries.iter().filter(|(_, other)| other.leader() == entry.leader()).take(300)
        {
            let args = self.args(json!({"id": id, "partition": at, "epoch": led.epoch}));
            self.stage.call(self.sessions[member], "guard", &args);
        }

        let description = merged(self.shape.description(member), json!({"takeover": true}));
        let replaced = self.sessions[member];
        self.sessions[member] = self.stage.join(&self.group, &id, description);
        let late = self.stage.try_call(
            replaced,
            "commit",
            &self.args(json!({"offsets": [[last, 1, entry.epoch]]})),
        );
        assert_eq!(late.expect_err("it was replaced").code, Code::StaleFence);

        self.stage.expire(&[replaced]);
        self.stage.run_timers();
    }

    fn lose_from(&mut self, member: usize) {
        self.stage.expire(&self.sessions.split_off(member));
        self.stage.run_timers();
        self.stage.wait(WAIT_MS);
        assert_eq!(self.stage.list("members", json!({"group": self.group})).len(), member);
    }

    fn delete(&mut self) {
        self.stage.operate("delete", &self.args(json!({})));
        self.lose_from(0);
        self.stage.operate("delete", &json!({"group": self.group}));
        assert_eq!(self.stage.list("groups", json!({})), [] as [Value; 0]);

        self.stage.wait(WAIT_MS);
        self.stage.assert_empty();
    }
}

fn live(shape: Shape) {
    println!("{shape:?}");
    let members = shape.members;
    let mut life =
        Life { stage: Stage::new(), group: shape.name(0, 1, 200), shape, sessions: Vec::new() };

    life.create();
    life.join_up_to(members.div_ceil(2).max(2));
    life.pin();
    life.plan_all();

    life.join_up_to(members);
    life.plan_all();
    life.commit();
    life.query();
    life.confirm();
    life.take_over();
    life.stage.wait(WAIT_MS);

    life.lose_from(members / 2);
    life.plan_all();
    life.stage.check_invariant();
    life.delete();
}

#[test]
fn no_shape_within_the_limits_runs_out_of_fuel() {
    let seeds = std::env::var("QUORATE_SEEDS").unwrap_or_else(|_| "0..2".into());
    let (first, end) = seeds.split_once("..").expect("QUORATE_SEEDS is a range such as 100..200");

    for seed in first.parse().expect("a number")..end.parse().expect("a number") {
        println!("seed {seed}");
        live(Shape::drawn(seed));
    }
}

#[test]
fn all_limits_are_reached_together() {
    live(LARGEST);
}

#[test]
fn ranges_that_are_planned_in_parts_come_to_rest_despite_pins() {
    live(Shape { strategy: "range", ..Shape::drawn(35) });
}

#[test]
fn two_members_share_the_largest_resource() {
    live(Shape { first_partitions: 32_768, ..SMALLEST });
}

#[test]
fn a_few_members_share_a_thousand_resources() {
    live(Shape {
        resources: 1_000,
        first_partitions: 3,
        other_partitions: 3,
        members: 3,
        ..SMALLEST
    });
}

#[test]
fn a_group_that_is_too_large_for_one_plan_is_planned_in_parts() {
    live(Shape {
        resources: 5,
        first_partitions: 25_000,
        other_partitions: 25_000,
        members: 3,
        ..SMALLEST
    });
}
