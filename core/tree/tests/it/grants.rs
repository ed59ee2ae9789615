//! No client sees data that it may not read, whatever grants, ACLs, watches and calls of recipes
//! come before; and every client sees the data that it may read.
//!
//! The data of each znode contain its path, so that any answer shows which znodes it was made from.
//! The test keeps its own simple record of who may do what, and compares it with every answer and
//! every event. The seed is in every message; `SEED=n` runs that one alone.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::RangeInclusive,
    sync::Arc,
};

use bytes::Bytes;
use quorate_model::{
    Acl, Call, Code, Create, EventKind, Identity, ListChildren, PluginId, Query, Read, SessionId,
    WatchKind, WatchMode, Write,
    access::{Grant, Permission},
    path::{is_under, parent_of},
};
use quorate_tree::{
    AccessOrder, Applied, Body, Caller, Command, FEATURE_LEVEL_LATEST, Origin, OriginReply,
    RecipeCommand, Stamp, State, Subject, Verdict, WatchRequest, WatchTable, WatcherId,
    access::{ROLE, TOKEN},
    command::OpenSession,
    generate::Rng,
    recipe::{
        Descriptor, Done, EPOCH_FIRST, Export, Method, NodeFault, Park, Ran, Recipes, Scope, Stop,
    },
    watch::event_path,
};
use sha2::{Digest, Sha256};

const SEEDS: u64 = 200;
const STEPS: usize = 300;
const COMPONENT: &[u8] = b"keeper";
const INSTANCE: &str = "/quorate/recipes/it";
const PATHS: &[&str] = &["/", "/a", "/a/b", "/a/b/c", "/ab", INSTANCE, "/quorate"];

/// A recipe that stores one value, returns it to its callers, and emits it as an event.
struct ValueRecipe;

impl Recipes for ValueRecipe {
    fn epochs(&self) -> RangeInclusive<u32> {
        EPOCH_FIRST..=EPOCH_FIRST
    }

    fn prepare(&self, _: PluginId, _: &Arc<[u8]>) {}

    fn forget(&self, _: PluginId) {}

    fn run(
        &self,
        _: PluginId,
        _: &Arc<[u8]>,
        export: &Export,
        mut scope: Scope,
    ) -> (Scope, Result<Ran, NodeFault>) {
        let reply_with_marker = || Ok(Done::Reply(marked(INSTANCE)));
        let result = match export {
            Export::Call { method, .. } if method == "park" => {
                Ok(Done::Park(Park { tag: String::new(), deadline_ms: None, note: Bytes::new() }))
            }
            Export::Call { .. } => {
                let waiting = scope.parked(None, None, 10).unwrap_or_default();
                for call in waiting {
                    let _ = scope.complete(call.id, Ok(marked(INSTANCE)));
                }
                scope
                    .emit("kept", marked(INSTANCE))
                    .map_err(|_| Stop::Limit)
                    .and_then(|_| reply_with_marker())
            }
            Export::Query { .. } => reply_with_marker(),
            _ => Ok(Done::Through),
        };

        (scope, Ok(Ran { result, fuel: 1 }))
    }
}

/// Returns data that contain their znode's path.
fn marked(path: &str) -> Bytes {
    Bytes::from(format!("[{path}]"))
}

/// Returns the paths of the znodes whose data are in an answer.
fn sources(answer: &impl std::fmt::Debug) -> BTreeSet<String> {
    let text = format!("{answer:?}");
    let marks = text.split("[/").skip(1).filter_map(|rest| rest.split_once(']'));
    marks.map(|(path, _)| format!("/{path}")).collect()
}

/// A client, with its identity in the log and its public one.
struct Client {
    logged: Identity,
    name: Identity,
    session: SessionId,
}

struct World {
    rng: Rng,
    state: State,
    watches: WatchTable,
    clients: Vec<Client>,
    // The test's own record of permissions.
    required: bool,
    grants: BTreeSet<(Identity, Permission, String)>,
    roles: BTreeSet<(String, Identity)>,
    acls: BTreeMap<String, Vec<Acl>>,
}

fn admin() -> Identity {
    Identity::new("super", "")
}

impl World {
    fn new(seed: u64) -> Self {
        let mut world = Self {
            rng: Rng::new(seed),
            state: State::new(),
            watches: WatchTable::new(),
            clients: Vec::new(),
            required: false,
            grants: BTreeSet::new(),
            roles: BTreeSet::new(),
            acls: BTreeMap::new(),
        };

        world.apply(Body::SetFeature { level: FEATURE_LEVEL_LATEST, origin: Origin::default() });
        let plugin = PluginId(Sha256::digest(COMPONENT).into());
        let methods = ["park", "show", "ask"].map(|name| Method {
            name: name.into(),
            read_only: name == "ask",
            may_park: name == "park",
            doc: String::new(),
        });
        let descriptor = Descriptor { methods: methods.into(), ..Descriptor::default() };
        let bytes = Bytes::from_static(COMPONENT);
        let total = COMPONENT.len() as u64;
        let orders = [
            RecipeCommand::PutPlugin {
                plugin,
                author: [0; 32],
                descriptor,
                offset: 0,
                total,
                bytes,
            },
            RecipeCommand::Activate {
                instance: "it".into(),
                plugin,
                config: Bytes::new(),
                new: true,
            },
        ];

        for order in orders {
            let applied = world.apply(Body::Recipe { order, origin: Origin::default() });
            assert_eq!(applied.origins[0].1, OriginReply::Done);
        }
        for path in ["/quorate", "/quorate/recipes", INSTANCE] {
            world.acls.insert(path.into(), Acl::read_only());
        }
        world.acls.insert("/".into(), Acl::open());
        for role in ["r1", "r2"] {
            let order = AccessOrder::CreateRole {
                role: role.into(),
                grants: vec![grant(Permission::Call, "/ab")],
            };
            assert!(world.order(&order));
            world.grants.insert((Identity::new(ROLE, role), Permission::Call, "/ab".into()));
        }

        let token = AccessOrder::CreateToken {
            token: "t".into(),
            hash: [1; 32],
            grants: Vec::new(),
            expires_ms: None,
            note: String::new(),
        };
        assert!(world.order(&token));

        let logged = world.state.access().token("t").expect("made").identity("t");
        world.connect(logged, Identity::new(TOKEN, "t"));
        for (scheme, id) in
            [("x509", "CN=a"), ("ip", "10.0.0.1"), ("digest", "joe:0123456789012345678901234567")]
        {
            world.connect(Identity::new(scheme, id), Identity::new(scheme, id));
        }

        world
    }

    fn connect(&mut self, logged: Identity, name: Identity) {
        let number = self.clients.len() as u64;
        let open = OpenSession {
            nonce: number.into(),
            secret_hash: [0; 32],
            timeout_ms: 10_000,
            origin: Origin::default(),
        };
        self.apply(Body::Open(open));

        let session = self.state.last_zxid().0;
        self.clients.push(Client { logged, name, session: SessionId(session) });
        let request = WatchRequest {
            path: "/".into(),
            mode: WatchMode::PersistentRecursive,
            kind: WatchKind::Data,
            acl_events: true,
            since: self.state.last_zxid(),
        };
        let subject = self.subject(number as usize);

        self.watches.add(WatcherId { connection: number, watch: 1 }, request.clone(), &subject);
        let request = WatchRequest { path: "/a".into(), mode: WatchMode::Persistent, ..request };
        self.watches.add(WatcherId { connection: number, watch: 2 }, request, &subject);
    }

    fn subject(&self, client: usize) -> Subject {
        let Client { name, session, .. } = &self.clients[client];
        Subject { session: Some(*session), identities: [name.clone()].into() }
    }

    fn apply(&mut self, body: Body) -> Applied {
        let zxid = self.state.last_zxid().next();
        self.state.apply(zxid, 1, &Command { stamp: Stamp::default(), body }, &ValueRecipe)
    }

    fn order(&mut self, order: &AccessOrder) -> bool {
        let body =
            Body::Access { order: order.clone(), by: [admin()].into(), origin: Origin::default() };
        self.apply(body).origins[0].1 == OriginReply::Done
    }

    // ---- who may do what, by the test's own record

    fn has(&self, identity: &Identity, permission: Permission, path: &str) -> bool {
        if !self.required {
            return true;
        }
        let own = [identity.clone(), Identity::new("world", "anyone")];
        let roles = self
            .roles
            .iter()
            .filter(|(_, has)| own.contains(has))
            .map(|(role, _)| Identity::new(ROLE, role));
        let holders: Vec<Identity> = roles.chain(own.clone()).collect();
        self.grants.iter().any(|(holder, allowed, above)| {
            holders.contains(holder)
                && [permission, Permission::Admin].contains(allowed)
                && is_under(path, above)
        })
    }

    fn acl_allows(acl: Option<&Vec<Acl>>, identity: &Identity) -> bool {
        acl.is_some_and(|acl| {
            acl.iter().any(|entry| {
                entry.permissions.0 & 1 != 0
                    && (entry.identity == *identity || entry.identity.scheme == "world")
            })
        })
    }

    /// Whether a client may know the data at a path: by reading it, or by calling the recipe that
    /// stores it.
    fn may_know(&self, identity: &Identity, path: &str) -> bool {
        let reads = self.has(identity, Permission::Read, path)
            && Self::acl_allows(self.acls.get(path), identity);
        reads || path == INSTANCE && self.has(identity, Permission::Call, path)
    }

    // ---- steps

    fn path(&mut self) -> String {
        self.rng.pick(PATHS).to_owned()
    }

    fn change_access(&mut self) {
        let holders = ["x509:CN=a", "token:t", "ip:10.0.0.1", "role:r1", "role:r2", "world:anyone"];
        let (scheme, id) = self.rng.pick(&holders).split_once(':').expect("scheme:id");
        let holder = Identity::new(scheme, id);
        let permission = self.rng.pick(&[
            Permission::Read,
            Permission::Write,
            Permission::Call,
            Permission::Admin,
        ]);
        let path = if permission.has_path() { self.path() } else { "/".into() };
        let role = self.rng.pick(&["r1", "r2"]).to_owned();

        match self.rng.below(12) {
            0..=4 => {
                let order = AccessOrder::Grant {
                    to: holder.clone(),
                    grants: vec![grant(permission, &path)],
                };
                assert!(self.order(&order));
                self.grants.insert((holder, permission, path));
            }
            5..=8 => {
                let order = AccessOrder::Revoke {
                    from: holder.clone(),
                    grants: vec![grant(permission, &path)],
                };
                assert_eq!(self.order(&order), self.grants.remove(&(holder, permission, path)));
            }
            9 => {
                let order = AccessOrder::Give { role: role.clone(), to: holder.clone() };
                assert_eq!(self.order(&order), scheme != ROLE);
                if scheme != ROLE {
                    self.roles.insert((role, holder));
                }
            }
            10 => {
                let order = AccessOrder::Take { role: role.clone(), from: holder.clone() };
                assert_eq!(self.order(&order), self.roles.remove(&(role, holder)));
            }
            _ => {
                self.required = self.rng.chance(85);
                assert!(self.order(&AccessOrder::Require(self.required)));
            }
        }
    }

    fn acl(&mut self) -> Vec<Acl> {
        match self.rng.below(4) {
            0 => vec![Acl {
                permissions: quorate_model::Permissions::ALL,
                identity: Identity::new("x509", "CN=a"),
            }],
            1 => vec![Acl {
                permissions: quorate_model::Permissions::READ,
                identity: Identity::new(TOKEN, "t"),
            }],
            _ => Acl::open(),
        }
    }

    fn write(&mut self, seed: u64) {
        let path = self.rng.pick(&["/a", "/a/b", "/a/b/c", "/ab"]).to_owned();
        let data = Some(marked(&path));
        let write = match self.rng.below(10) {
            0..=3 => Write::Create(Create {
                path: path.clone(),
                data,
                acl: self.acl(),
                ..Create::default()
            }),
            4..=5 => Write::Set { path: path.clone(), data, version: -1 },
            6 => Write::SetAcl { path: path.clone(), acl: self.acl(), version: -1 },
            7 => Write::Delete { path: path.clone(), version: -1 },
            _ => {
                let method = self.rng.pick(&["park", "show"]).to_owned();
                Write::Call(Call { instance: "it".into(), method, ..Call::default() })
            }
        };
        let by = self.rng.below(self.clients.len());
        let as_admin = self.rng.chance(50);
        let Client { logged, name, session } = &self.clients[by];
        let identity = if as_admin { admin() } else { logged.clone() };
        let name = name.clone();
        let session = *session;
        let seq = self.state.session(session).expect("open").last_seq + 1;
        let caller =
            Caller { session, generation: 1, seq, acked: seq - 1, identities: [identity].into() };
        let applied = self.apply(Body::Write { caller, write: write.clone() });
        let Some((_, _, Verdict::Answered { result, .. })) = &applied.reply else {
            panic!("seed {seed}: {applied:?}")
        };
        let needed = match &write {
            Write::Call(_) => (Permission::Call, INSTANCE),
            _ => (Permission::Write, path.as_str()),
        };

        if !as_admin && !self.has(&name, needed.0, needed.1) {
            let code = result.as_ref().map(drop).map_err(|refusal| refusal.code);
            assert_eq!(code, Err(Code::NoAuth), "seed {seed}: {name} has no grant for {write:?}");
        }
        let before = self.acls.clone();
        if result.is_ok() {
            match &write {
                Write::Create(Create { acl, .. }) | Write::SetAcl { acl, .. } => {
                    drop(self.acls.insert(path, acl.clone()))
                }
                Write::Delete { .. } => drop(self.acls.remove(&path)),
                _ => {}
            }
        }

        self.check_events(seed, &applied, &before);
    }

    /// Checks what an entry sends to other clients.
    fn check_events(&mut self, seed: u64, applied: &Applied, before: &BTreeMap<String, Vec<Acl>>) {
        for change in &applied.changes {
            let mut hits = Vec::new();
            self.watches.matches(change, self.state.access(), &mut hits);
            for (watcher, kind) in hits {
                let identity = &self.clients[watcher.connection as usize].name;
                let at = event_path(change, kind);
                // An emitted event has a path below its instance, and the instance's ACL.
                let node = if kind == EventKind::Emitted { INSTANCE } else { at };
                let by_acl = Self::acl_allows(self.acls.get(node), identity)
                    || Self::acl_allows(before.get(node), identity);
                assert!(
                    by_acl && self.has(identity, Permission::Read, at),
                    "seed {seed}: {identity} gets an event of {at}"
                );
                assert!(kind != EventKind::ChildrenChanged || parent_of(&change.path) == Some(at));
            }
        }

        for (session, seq, _, answer) in &applied.completions {
            let client =
                self.clients.iter().find(|client| client.session == *session).expect("known");
            let receives =
                self.state.may_receive_answer(std::slice::from_ref(&client.name), *session, *seq);
            let may = self.has(&client.name, Permission::Call, INSTANCE);
            assert_eq!(receives, may, "seed {seed}: {} gets {answer:?}", client.name);
        }
    }

    fn read(&mut self, seed: u64) {
        let by = self.rng.below(self.clients.len());
        let path = self.path();
        let subject = self.subject(by);
        let identity = self.clients[by].name.clone();
        let random_read = |rng: &mut Rng, path: String| match rng.below(7) {
            0 | 1 => Read::Get(path),
            2 => Read::Exists(path),
            3 | 4 => Read::Children(ListChildren {
                path,
                with_data: true,
                with_stat: true,
                ..ListChildren::default()
            }),
            5 => Read::GetAcl(path),
            _ => Read::Ephemerals(path),
        };

        let read = match self.rng.below(4) {
            0 => Read::Multi(
                (0..3)
                    .map(|_| {
                        let path = self.rng.pick(PATHS).to_owned();
                        random_read(&mut self.rng, path)
                    })
                    .collect(),
            ),
            _ => random_read(&mut self.rng, path.clone()),
        };
        let view = self.state.view();
        let answer = view.query(&subject, &read);
        for source in sources(&answer) {
            assert!(
                self.may_know(&identity, &source),
                "seed {seed}: {identity} sees {source} by {read:?}"
            );
        }

        // A client must also get what it may read.
        if let Read::Get(path) = &read {
            let code = answer.map(drop).map_err(|refusal| refusal.code);
            let expected = match self.acls.get(path) {
                _ if !self.has(&identity, Permission::Read, path) => Err(Code::NoAuth),
                None => Err(Code::NoNode),
                acl if Self::acl_allows(acl, &identity) => Ok(()),
                Some(_) => Err(Code::NoAuth),
            };
            assert_eq!(code, expected, "seed {seed}: {identity} reads {path}");
        }

        let query = Query { instance: "it".into(), method: "ask".into(), args: Bytes::new() };
        let answer =
            view.run_query(&ValueRecipe, &subject, &query).expect("this node has no fault");
        let may = self.has(&identity, Permission::Call, INSTANCE);
        assert_eq!(answer.is_ok(), may, "seed {seed}: {identity} queries the recipe");
    }
}

fn grant(permission: Permission, path: &str) -> Grant {
    Grant::new(permission, path).expect("well-formed")
}

#[test]
fn no_client_sees_what_it_may_not_read() {
    let seeds: Vec<u64> = match std::env::var("SEED") {
        Ok(seed) => vec![seed.parse().expect("SEED is a number")],
        Err(_) => (1..=SEEDS).collect(),
    };
    for seed in seeds {
        let mut world = World::new(seed);
        for _ in 0..STEPS {
            match world.rng.below(10) {
                0..=2 => world.change_access(),
                3..=5 => world.write(seed),
                _ => world.read(seed),
            }
        }
        world.state.invariants().unwrap_or_else(|wrong| panic!("seed {seed}: {wrong}"));
    }
}
