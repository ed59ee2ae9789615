//! The loads on a cluster of etcd, for comparison. A key takes the place of a znode, and a lock is
//! one of etcd's own lock service.
//!
//! Creating is a put of a new key, without the transaction that would check that it is new. Not
//! here: TLS and users.

use std::{cell::RefCell, time::Instant};

use bytes::Bytes;
use futures::{
    StreamExt, TryStreamExt,
    future::{join_all, try_join_all},
    stream::{self, FuturesUnordered},
};
use quorate_cli::{
    Globals, block_on,
    exit::{Failure, Outcome},
};

use super::{
    Args, Load, hosts,
    pace::Pace,
    run::{CONNECTS_AT_ONCE, Part, Run, Tally},
};

mod client;

use client::Client;

/// How much longer than the run the lease of a lock lasts, in seconds. Leases are not renewed.
const LEASE_SPARE_SECONDS: u64 = 3_600;

/// Runs a load.
///
/// Errors: Usage without a target, or for a load that etcd doesn't have; Unreachable.
pub(super) fn run(globals: &Globals, args: &Args) -> Outcome<Tally> {
    if !matches!(
        args.load,
        Load::Put | Load::Get | Load::Create | Load::Mixed | Load::Watch | Load::Lock
    ) {
        return Err(Failure::usage(
            "etcd has no such load; use put, get, create, mixed, watch or lock",
        ));
    }

    let hosts = args.target.iter().flat_map(|target| target.split(','));
    let hosts = hosts
        .map(|host| host.trim().trim_start_matches("http://").trim_end_matches('/').to_owned());
    let hosts: Vec<String> = hosts.filter(|host| !host.is_empty()).collect();
    if hosts.is_empty() {
        return Err(Failure::usage(
            "etcd's protocol needs --target HOST:PORT, several servers with commas",
        ));
    }

    let hosts = hosts::reachable(globals, &hosts)?;
    let run = &Run::new(args, &hosts, format!("/bench-{}", std::process::id()));
    let etcd = Etcd { globals, run };
    // Fails at once if the server is of another kind.
    block_on(async { etcd.connect(0).await?.put(&run.watched(), &run.data).await })?;

    let tally = run.measure(|part| block_on(etcd.work(part)));
    hosts::clean_up(globals, run, async |host| {
        etcd.connect(host).await?.delete_below(&run.root).await
    });
    tally
}

/// What all threads share.
struct Etcd<'a> {
    globals: &'a Globals,
    run: &'a Run<'a>,
}

impl Etcd<'_> {
    async fn connect(&self, number: usize) -> Outcome<Client> {
        Client::connect(self.run.host(number), self.globals.timeout()).await
    }

    /// Opens a connection, and creates its keys.
    async fn open(&self, number: usize) -> Outcome<(usize, Client)> {
        let run = self.run;
        let client = self.connect(number).await?;
        if matches!(run.args.load, Load::Put | Load::Get | Load::Mixed) {
            let keys: Vec<_> =
                (0..run.args.outstanding).map(|slot| run.slot(number, slot)).collect();
            try_join_all(keys.iter().map(|key| client.put(key, &run.data))).await?;
        }
        Ok((number, client))
    }

    /// Runs one thread: opens its connections and runs their loops.
    async fn work(&self, mut part: Part) -> Outcome<Tally> {
        let run = self.run;
        let args = self.run.args;
        let watched = self.run.watched();
        let tally = RefCell::new(Tally::new()?);

        let opening = stream::iter(part.connections(args)).map(|number| self.open(number));
        let clients: Vec<_> = opening.buffered(CONNECTS_AT_ONCE).try_collect().await?;
        let slots = clients.iter().flat_map(|(number, client)| {
            (0..args.outstanding).map(move |slot| (client, *number, slot))
        });

        if part.is_writer() {
            let client = self.connect(0).await?;
            part.begin().await;
            let write = async || {
                while run.running() {
                    run.set();
                    client
                        .put(&watched, &run.data)
                        .await
                        .unwrap_or_else(|error| tally.borrow_mut().failed(error));
                }
            };
            join_all((0..args.outstanding).map(|_| write())).await;
        } else if args.load == Load::Watch {
            let watches =
                try_join_all(clients.iter().map(|(_, client)| client.watch(&watched))).await?;
            part.begin().await;
            run.listen(&mut part, watches, &tally).await;
        } else if args.load == Load::Lock {
            part.begin().await;
            let loops: FuturesUnordered<_> =
                slots.map(|(client, number, _)| self.contend(client, number, &tally)).collect();
            loops.try_collect::<()>().await?;
        } else {
            part.begin().await;
            let loops =
                slots.map(|(client, number, slot)| self.repeat(client, number, slot, &tally));
            loops.collect::<FuturesUnordered<_>>().count().await;
        }

        Ok(tally.into_inner())
    }

    /// Reads or writes until the run ends. After a failure it continues with the next server, as
    /// etcd's own client does.
    async fn repeat(&self, first: &Client, number: usize, slot: u32, tally: &RefCell<Tally>) {
        let run = self.run;
        let key = run.slot(number, slot);
        let mut pace = Pace::of(run.args, number);
        let mut host = number;
        let mut replacement = None;

        for turn in (0..10).cycle().take_while(|_| run.next()) {
            let started = match &mut pace {
                Some(pace) => pace.wait().await,
                None => Instant::now(),
            };

            let client = replacement.as_ref().unwrap_or(first);
            let done = match (run.args.load, turn) {
                (Load::Create, _) => client.put(&run.next_path(), &run.data).await,
                (Load::Put, _) | (Load::Mixed, 9) => client.put(&key, &run.data).await,
                _ => client.get(&key, run.args.local).await,
            };
            let has_failed = done.is_err();
            run.record(done, started, tally);

            if has_failed && run.hosts.len() > 1 {
                host += 1;
                replacement = Box::pin(self.connect(host)).await.ok().or(replacement);
            }
        }
    }

    /// Acquires and releases a lock until the run ends. As with the other protocols, a release is
    /// sent together with the next request for the lock. That takes two leases in turns, because a
    /// lease identifies the holder.
    async fn contend(&self, client: &Client, number: usize, tally: &RefCell<Tally>) -> Outcome {
        let run = self.run;
        let name = format!("{}/lock-{}", run.root, number % run.args.keys as usize);
        let seconds = run.args.seconds.saturating_add(LEASE_SPARE_SECONDS);
        let leases = [client.grant_lease(seconds).await?, client.grant_lease(seconds).await?];
        let mut held: Option<Bytes> = None;
        for lease in leases.iter().cycle().take_while(|_| run.next()) {
            let started = Instant::now();
            let release = try_join_all(held.take().map(|key| client.unlock(key)));
            let (released, acquired) = tokio::join!(release, client.lock(&name, *lease));
            let acquired = acquired.map(|key| held = Some(key));
            run.record(released.and(acquired), started, tally);
        }
        try_join_all(leases.map(|lease| client.revoke_lease(lease))).await.map(drop)
    }
}
