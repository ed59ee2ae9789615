//! Tests replays with recordings of a single state machine, without a cluster.

use std::{
    fs,
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicU8, Ordering},
    },
};

use bytes::BytesMut;
use quorate_model::{Call, Code};
use quorate_plugin_host::Host;
use quorate_tree::{
    Caller, Digest, FEATURE_LEVEL_SIGNED_RECIPES, Origin, Stamp, command::OpenSession, snapshot,
};
use tempfile::TempDir;

use super::{
    shadow::{Shadow, ShadowError},
    *,
};
use quorate_node::recipes::recording;

/// Applies entries on a single state and records them.
struct Cluster {
    dir: TempDir,
    host: Host,
    basic: Admitted,
    state: State,
    index: u64,
    snapshot: Vec<u8>,
    first: u64,
    entries: Vec<Entry>,
}

impl Cluster {
    fn new() -> Self {
        let host = engine::host().expect("this machine runs components");
        let basic = host
            .admit(include_bytes!("../../plugins/host/tests/guests/basic.wasm"))
            .expect("admitted");
        let mut cluster = Self {
            dir: tempfile::tempdir().expect("a folder"),
            host,
            basic,
            state: State::new(),
            index: 0,
            snapshot: Vec::new(),
            first: 0,
            entries: vec![Entry { index: 0, term: 1, command: Bytes::new() }],
        };

        cluster.apply(Body::Init { cluster: 7, zxid_base: 0 });
        let Admitted { plugin, author, component, descriptor } = cluster.basic.clone();
        let total = component.len() as u64;
        let bytes = Bytes::copy_from_slice(&component);
        cluster.order(RecipeCommand::PutPlugin {
            plugin,
            author,
            descriptor,
            offset: 0,
            total,
            bytes,
        });

        cluster.order(RecipeCommand::Activate {
            instance: "it".into(),
            plugin,
            config: Bytes::new(),
            new: true,
        });

        cluster
    }

    fn apply(&mut self, body: Body) -> Applied {
        self.index += 1;
        let command = Command { stamp: Stamp { wall_ms: 1, tick_ms: 1, seed: 5 }, body };
        self.entries.push(Entry { index: self.index, term: 1, command: command.encode() });
        // The engine needs as large a stack as in apply.
        let state = &mut self.state;
        let host = &self.host;
        let zxid = Zxid(self.index);
        std::thread::scope(|scope| {
            let apply = || state.apply(zxid, 1, &command, host);
            let worker =
                std::thread::Builder::new().stack_size(STACK_BYTES).spawn_scoped(scope, apply);
            worker.expect("a thread").join().expect("it applies")
        })
    }

    fn order(&mut self, order: RecipeCommand) {
        let applied = self.apply(Body::Recipe { order, origin: Origin::default() });
        assert_eq!(applied.origins[0].1, OriginReply::Done);
    }

    fn open(&mut self) -> SessionId {
        let nonce = self.index.into();
        let open = OpenSession {
            nonce,
            secret_hash: [1; 32],
            timeout_ms: 10_000,
            origin: Origin::default(),
        };
        self.apply(Body::Open(open));
        SessionId(self.index)
    }

    fn call(&mut self, session: SessionId, method: &str, args: &'static [u8]) -> Applied {
        let seq = self.state.session(session).map_or(1, |session| session.last_seq + 1);
        let caller =
            Caller { session, generation: 1, seq, acked: seq - 1, identities: Arc::default() };
        let args = Bytes::from_static(args);
        let write = Write::Call(Call {
            instance: "it".into(),
            method: method.into(),
            args,
            ..Call::default()
        });
        self.apply(Body::Write { caller, write })
    }

    /// Starts the recording with a snapshot of the current state.
    fn snapshot(&mut self) {
        self.snapshot.clear();
        snapshot::write(&self.state, b"", &mut self.snapshot, &mut |_| {})
            .expect("memory takes it");
        self.entries.clear();
        self.first = self.index + 1;
    }

    fn record(&self, digest: Digest) -> PathBuf {
        let head = Head {
            cluster: 7,
            snapshot_bytes: self.snapshot.len() as u64,
            first: self.first,
            entries: self.entries.len() as u64,
            zxid: self.state.last_zxid(),
            digest,
        };
        let mut out = BytesMut::from(&head.encode()[..]);
        out.extend_from_slice(&self.snapshot);
        self.entries.iter().for_each(|entry| recording::put(&mut out, entry));
        let file = self.dir.path().join("log");
        fs::write(&file, out).expect("writable");
        file
    }

    fn replay(&self, against: &Admitted) -> Report {
        with(&self.record(self.state.digest()), against, "it", &self.host)
            .expect("a sound recording")
    }

    /// Begins a shadow run of an instance now, and lets `test` use it.
    fn with_shadow(
        &mut self,
        instance: &str,
        against: &Admitted,
        test: impl FnOnce(&mut Self, Result<Shadow<'_>, ShadowError>) + Send,
    ) {
        let recording = fs::read(self.record(self.state.digest())).expect("it is written");
        let host = Arc::new(self.host.clone());
        std::thread::scope(|scope| {
            let run = || test(self, Shadow::after(&recording, instance, against, host));
            let worker =
                std::thread::Builder::new().stack_size(STACK_BYTES).spawn_scoped(scope, run);
            worker.expect("a thread").join().expect("the test passes");
        });
    }

    /// Gives a shadow the entries that it doesn't have yet, and returns those that differ.
    fn feed(&self, shadow: &mut Shadow<'_>) -> Vec<Zxid> {
        let new = &self.entries[(shadow.next_index() - self.first) as usize..];
        let compared = new.iter().filter_map(|entry| shadow.compare(entry).expect("it applies"));
        compared.map(|divergence| divergence.zxid).collect()
    }

    /// Parks a call and has another session answer it. Returns both sessions and the zxid of
    /// the answering entry.
    fn serve(&mut self) -> (SessionId, SessionId, Zxid) {
        let waiter = self.open();
        let server = self.open();
        self.call(waiter, "park", b"");
        let served = self.call(server, "free", b"{\"n\":1}");
        assert_eq!(served.completions.len(), 1, "{served:?}");
        (waiter, server, served.zxid)
    }
}

/// Returns the same component under another id, with a changed descriptor. The id is a new one
/// each time: the tests share an engine, which finds compiled components by their ids.
fn other(basic: &Admitted, change: impl FnOnce(&mut quorate_tree::recipe::Descriptor)) -> Admitted {
    static COUNT: AtomicU8 = AtomicU8::new(0);
    let mut other = Admitted { plugin: PluginId([9; 32]), ..basic.clone() };
    other.plugin.0[0] = COUNT.fetch_add(1, Ordering::Relaxed);
    change(&mut other.descriptor);
    other
}

#[test]
fn the_same_behaviour_differs_nowhere() {
    let mut cluster = Cluster::new();
    cluster.serve();
    for from_snapshot in [false, true] {
        if from_snapshot {
            cluster.snapshot();
            cluster.serve();
        }
        for against in [cluster.basic.clone(), other(&cluster.basic, |_| {})] {
            let report = cluster.replay(&against);
            assert_eq!((report.calls, report.divergence), (2, None), "{from_snapshot}");
            assert_eq!(
                (report.recorded, report.against),
                (Some(cluster.basic.plugin), against.plugin)
            );
        }
    }
}

#[test]
fn the_first_entry_that_differs_is_named_with_both_answers() {
    let mut cluster = Cluster::new();
    cluster.snapshot();
    let (waiter, server, served) = cluster.serve();
    let without_free = other(&cluster.basic, |descriptor| {
        descriptor.methods.retain(|method| method.name != "free")
    });
    let divergence = cluster.replay(&without_free).divergence.expect("it has no such method");
    assert_eq!(
        (divergence.zxid, divergence.what, divergence.session),
        (served, "call", Some(server))
    );
    assert_eq!(divergence.call, Some(("free".into(), Bytes::from_static(b"{\"n\":1}"))));

    let answer = |session, answer| VisibleOutput::Answer { session, seq: 1, answer };
    assert_eq!(
        divergence.recorded,
        [
            answer(server, Ok(Bytes::from_static(b"1"))),
            answer(waiter, Ok(Bytes::from_static(b"{\"n\":1}")))
        ]
    );

    let text = Code::UnknownMethod.to_string();
    assert_eq!(divergence.against, [VisibleOutput::Written { session: server, seq: 1, text }]);
}

#[test]
fn a_refused_migration_is_a_divergence() {
    let mut cluster = Cluster::new();
    let newer = other(&cluster.basic, |descriptor| {
        (descriptor.state_version, descriptor.min_state_version) = (9, 9)
    });
    cluster.serve();
    // The instance is created with the new component, so there is nothing to migrate.
    assert_eq!(cluster.replay(&newer).divergence, None);
    cluster.snapshot();
    let (_, _, last) = cluster.serve();
    let divergence = cluster.replay(&newer).divergence.expect("a version that it cannot migrate");
    assert_eq!(divergence.what, "upgrade");
    assert!(divergence.zxid < last);
    let [VisibleOutput::Activated(Err(failure))] = &divergence.against[..] else {
        panic!("{divergence:?}")
    };
    assert_eq!(failure.code, Code::Conflict);
}

#[test]
fn a_migration_over_several_entries_differs_by_what_it_does_alone() {
    let mut cluster = Cluster::new();
    cluster
        .apply(Body::SetFeature { level: FEATURE_LEVEL_SIGNED_RECIPES, origin: Origin::default() });

    let moving = include_bytes!("../../plugins/host/tests/guests/moving.wasm");
    let moving = cluster.host.admit(moving).expect("admitted");
    let Admitted { plugin, author, component, descriptor } = moving.clone();
    let total = component.len() as u64;
    let bytes = Bytes::copy_from_slice(&component);
    cluster.order(RecipeCommand::PutPlugin { plugin, author, descriptor, offset: 0, total, bytes });

    let session = cluster.open();
    let before = cluster.state.clone();
    let activate =
        RecipeCommand::Activate { instance: "it".into(), plugin, config: Bytes::new(), new: false };

    cluster.order(activate.clone());
    cluster.call(session, "echo", b"meanwhile");
    let migrates = |cluster: &Cluster| {
        cluster.state.instance("it").expect("there").facts.status == Status::Migrating
    };
    assert!(migrates(&cluster));

    while cluster.state.next_wake() == Some(0) {
        cluster.apply(Body::Wake);
    }
    cluster.call(session, "echo", b"afterwards");
    let without_echo =
        other(&moving, |descriptor| descriptor.methods.retain(|method| method.name != "echo"));
    assert_eq!(cluster.replay(&moving).divergence, None);
    assert_eq!(
        cluster.replay(&cluster.basic.clone()).divergence,
        None,
        "with the old one there is nothing to bring over"
    );

    let divergence = cluster.replay(&without_echo).divergence.expect("it answers nothing");
    assert_eq!(divergence.recorded.len(), 1, "{divergence:?}");

    // A recording that begins in the middle of the migration.
    (cluster.state, cluster.index) = (before.clone(), before.last_zxid().0);
    cluster.order(activate);
    cluster.call(session, "echo", b"meanwhile");
    assert!(migrates(&cluster));

    cluster.snapshot();
    while cluster.state.next_wake() == Some(0) {
        cluster.apply(Body::Wake);
    }
    assert_eq!(cluster.replay(&moving).divergence, None);

    cluster.call(session, "echo", b"afterwards");
    let divergence =
        cluster.replay(&without_echo).divergence.expect("it answers the later one not");
    assert_eq!((divergence.what, divergence.zxid), ("call", cluster.state.last_zxid()));
}

#[test]
fn an_instance_keeps_its_status_under_another_component() {
    let mut cluster = Cluster::new();
    cluster.order(RecipeCommand::Suspend { instance: "it".into() });
    cluster.snapshot();
    let session = cluster.open();
    cluster.call(session, "echo", b"suspended");
    cluster.order(RecipeCommand::Deactivate { instance: "it".into() });
    cluster.call(session, "echo", b"inactive");
    let plugin = cluster.basic.plugin;

    cluster.order(RecipeCommand::Activate {
        instance: "it".into(),
        plugin,
        config: Bytes::new(),
        new: false,
    });

    cluster.call(session, "echo", b"active");
    let same = other(&cluster.basic, |_| {});
    assert_eq!(cluster.replay(&same).divergence, None);

    // An inactive instance migrates when it is activated.
    cluster.order(RecipeCommand::Deactivate { instance: "it".into() });
    cluster.snapshot();
    cluster.order(RecipeCommand::Activate {
        instance: "it".into(),
        plugin,
        config: Bytes::new(),
        new: false,
    });

    let called = cluster.call(session, "echo", b"again").zxid;
    let without_echo = other(&cluster.basic, |descriptor| {
        descriptor.methods.retain(|method| method.name != "echo")
    });
    assert_eq!(
        cluster.replay(&without_echo).divergence.map(|divergence| divergence.zxid),
        Some(called)
    );
}

#[test]
fn what_cannot_be_replayed_is_refused() {
    let mut cluster = Cluster::new();
    cluster.serve();
    let file = cluster.record(Digest(1, 2));
    let refused = with(&file, &cluster.basic, "it", &cluster.host).expect_err("another digest");
    assert!(refused.to_string().contains("this build calculates digest"), "{refused}");
    let file = cluster.record(cluster.state.digest());
    let refused =
        with(&file, &cluster.basic, "nothing", &cluster.host).expect_err("no such instance");
    assert!(
        refused.to_string().contains("no instance nothing; name one with --instance: it"),
        "{refused}"
    );
    assert!(replay(&file, b"hello", None).is_err(), "no component");
    assert!(matches!(facts(&file.with_extension("gone")), Err(OfflineError::Unusable(_))));
}

#[test]
fn a_shadow_compares_only_later_calls_and_counts_the_fuel_of_both_components() {
    let mut cluster = Cluster::new();
    cluster.serve();
    let same = other(&cluster.basic, |_| {});

    cluster.with_shadow("it", &same, |cluster, shadow| {
        let mut shadow = shadow.expect("it begins");
        cluster.serve();
        assert_eq!(cluster.feed(&mut shadow), []);
        assert_eq!(shadow.calls(), 2);

        let (active, other) = shadow.costs();
        let park = active.0["call park"];
        assert!(park.runs == 1 && park.fuel.0 > 0, "{park:?}");
        assert_eq!(other.0["call park"].fuel, park.fuel);

        shadow.check_digest(&cluster.state.digest().to_string()).expect("it is a true copy");
        let error = shadow.check_digest(&Digest(1, 2).to_string()).expect_err("another state");
        assert!(error.to_string().contains("the cluster's version"), "{error}");
    });
}

#[test]
fn a_shadow_reports_each_difference_but_not_its_consequences() {
    let mut cluster = Cluster::new();
    let without_park = other(&cluster.basic, |descriptor| {
        descriptor.methods.retain(|method| method.name != "park")
    });

    cluster.with_shadow("it", &without_park, |cluster, shadow| {
        let mut shadow = shadow.expect("it begins");
        let (_, _, first_free) = cluster.serve();
        let (_, _, second_free) = cluster.serve();

        // Each `free` follows a `park`, and finds the parked call of the cluster's state.
        assert_eq!(cluster.feed(&mut shadow), [Zxid(first_free.0 - 1), Zxid(second_free.0 - 1)]);
    });
}

#[test]
fn a_shadow_needs_an_instance_and_a_component_that_accepts_its_state() {
    let mut cluster = Cluster::new();
    let newer = other(&cluster.basic, |descriptor| {
        (descriptor.state_version, descriptor.min_state_version) = (9, 9)
    });

    for (instance, reason) in [("that", "its instances: it"), ("it", "would refuse to activate")] {
        cluster.with_shadow(instance, &newer, |_, shadow| {
            let error = shadow.expect_err("it can't begin").to_string();
            assert!(error.contains(reason), "{error}");
        });
    }
}

#[test]
fn a_shadow_migrates_its_own_copy_of_the_state() {
    let mut cluster = Cluster::new();
    cluster
        .apply(Body::SetFeature { level: FEATURE_LEVEL_SIGNED_RECIPES, origin: Origin::default() });
    let moving = include_bytes!("../../plugins/host/tests/guests/moving.wasm");
    let moving = cluster.host.admit(moving).expect("admitted");

    cluster.with_shadow("it", &moving, |cluster, shadow| {
        let mut shadow = shadow.expect("it begins");
        let session = cluster.open();
        cluster.call(session, "echo", b"afterwards");
        assert_eq!(cluster.feed(&mut shadow), []);

        let (active, other) = shadow.costs();
        assert!(other.0.contains_key("migrate") && !active.0.contains_key("migrate"), "{other:?}");
    });
}
